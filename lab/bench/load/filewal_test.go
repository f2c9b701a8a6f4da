package load

import "testing"

func TestFileWAL(t *testing.T) {
	w, err := ConnectFile(t.Context(), []string{t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 3)
	for range 3 {
		if err := w.Append(0, []byte("record"), tell(done)); err != nil {
			t.Fatal(err)
		}
	}
	for range 3 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	took, err := w.Closed(t.Context(), 2, []byte("record"))
	if err != nil || len(took) != 2 {
		t.Errorf("%v, %v", took, err)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

type tell chan error

func (c tell) Done(err error) { c <- err }
