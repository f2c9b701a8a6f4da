package slowlock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestHoldersTakeTurnsWhileTimeGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lock channelMutex
		var holders sync.WaitGroup
		began := time.Now()
		for range 3 {
			holders.Go(func() {
				lock.Lock()
				defer lock.Unlock()
				<-time.After(time.Minute)
			})
		}

		synctest.Wait()
		if lock.TryLock() {
			t.Fatal("TryLock has taken a lock that is held")
		}
		holders.Wait()
		if took := time.Since(began); took != 3*time.Minute || !lock.TryLock() {
			t.Fatalf("three turns of a minute took %v, or have left the lock held", took)
		}
	})
}
