package mirror

import (
	"testing"
	"testing/synctest"
)

func TestARoundForAScanWaitsItsTurnUntilTheLogIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &leader{rereads: make(slots), table: newTable()} // no turn is ever free
		l.table.spawn = func(*busyLog, func()) {}
		e := l.table.entryOf("log")
		l.table.noteUse(e, false)
		open := &worker{leader: l, log: l.table.busy[e]}
		open.begin()
		l.table.enqueue(e)
		began := make(chan struct{}, 1)
		go func() {
			open.awaitTurn(t.Context())
			signal(began)
		}()
		synctest.Wait()
		if len(began) > 0 {
			t.Fatal("the round has not waited for its turn")
		}
		l.table.locked(func(t *table) {
			t.noteUse(e, false)
			t.enqueue(e) // a second scan must not put it back
		})
		<-began
	})
}
