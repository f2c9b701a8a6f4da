package mirror

import (
	"testing"
	"testing/synctest"
)

func TestARoundForAScanWaitsItsTurnUntilTheLogIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &leader{rereads: make(slots), table: newTable()} // no turn is ever free
		e := l.table.entryOf("log")
		open := &worker{leader: l, entry: e, work: l.table.touch(e)}
		open.work.started = true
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
		l.mu.Lock()
		l.table.touch(e)
		l.table.enqueue(e) // a second scan must not put it back
		l.mu.Unlock()
		<-began
	})
}
