package reread

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestAValueFollowsItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "keys")
		replace := func(text string) {
			err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Rename(path+".new", path))
			if err != nil {
				t.Fatal(err)
			}
		}
		loads := 0
		v := New(func(ctx context.Context) (string, error) {
			loads++
			text, err := os.ReadFile(path)
			if len(text) == 0 {
				err = errors.New("no keys")
			}
			return string(text), errors.Join(err, ctx.Err())
		}, path)
		v.Set("first")
		left, leave := context.WithCancel(t.Context())
		leave()

		for _, step := range []struct {
			what  string
			act   func()
			want  string
			loads int
		}{
			{what: "nothing happens", act: func() {}, want: "first"},
			{what: "the file appears", act: func() { replace("second") }, want: "second", loads: 1},
			{what: "one of the same size replaces it", act: func() { replace("SECOND") }, want: "SECOND", loads: 1},
			{what: "it is emptied", act: func() { replace("") }, want: "SECOND", loads: 1},
			{what: "it stays empty", act: func() {}, want: "SECOND"},
			{what: "the keys are refused", act: v.Refused, want: "SECOND", loads: 1},
			{what: "a caller leaves during the load", want: "third", loads: 2, act: func() {
				replace("third")
				<-time.After(lookEvery)
				v.Get(left)
			}},
		} {
			loads = 0
			step.act()
			<-time.After(lookEvery)
			v.Get(t.Context())
			if got := v.Get(t.Context()); got != step.want || loads != step.loads {
				t.Errorf("%s: got %q after %d loads, want %q after %d", step.what, got, loads, step.want, step.loads)
			}
		}
	})
}

func TestNewContentWaitsForItsTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "keys")
		write := func(text string) {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		v := New(func(context.Context) (string, error) {
			text, err := os.ReadFile(path)
			return string(text), err
		}, path)
		v.Set("old")
		valid := map[string]bool{"old": true}
		v.SetTrial(func(_ context.Context, keys string) error {
			if !valid[keys] {
				return errors.New("refused")
			}
			return nil
		})

		for _, step := range []struct {
			what  string
			act   func()
			want  string
			waits bool
		}{
			{what: "the new keys are refused", act: func() { write("second") }, want: "old", waits: true},
			{what: "one request is refused by mistake", act: v.Refused, want: "old", waits: true},
			{what: "the service learns of them", act: func() { valid["second"] = true }, want: "second"},
			{what: "the next have a typo", act: func() { write("tihrd") }, want: "second", waits: true},
			{what: "the file is put back", act: func() { write("second") }, want: "second"},
			{what: "the next may not be tried", act: func() { write("the third") }, want: "second", waits: true},
			{what: "the old keys are revoked", want: "the third", act: func() {
				valid["second"] = false
				v.Refused()
			}},
		} {
			step.act()
			<-time.After(retryEvery)
			if got := v.Get(t.Context()); got != step.want || (v.Waiting() != nil) != step.waits {
				t.Errorf("%s: got %q, want %q; waiting: %v", step.what, got, step.want, v.Waiting())
			}
		}
	})
}
