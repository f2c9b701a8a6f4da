package report

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartChecksAreFreshAndFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int64
		var fault atomic.Value
		fault.Store("")
		rep := &Reporter{cfg: Config{StoreGrace: time.Minute, CheckStart: func(context.Context) StartCheck {
			checks.Add(1)
			return StartCheck{Store: fault.Load().(string)}
		}}}
		began := time.Now()
		for range 100 {
			rep.checkStart()
		}
		if most := int64(time.Since(began)/startCheckPause) + 1; checks.Load() > most {
			t.Errorf("%d checks in %v, want at most %d", checks.Load(), time.Since(began), most)
		}
		fault.Store("down")
		if got := rep.checkStart(); got.Store != "down" {
			t.Errorf("a check after the fault reports %+v", got)
		}
	})
}
