package meta

import (
	"bytes"
	"os"
	"reflect"
	"testing"
)

func TestGoldenRecordWithAHold(t *testing.T) {
	r := sampleRecord()
	back := LogRecord{}
	r.Holds = []Hold{{"lake", 4, 2000, 1000, "host-2", r.Updated, "s1"}}
	body, err1 := r.encode()
	want, err2 := os.ReadFile("testdata/log-held.json")
	if err1 != nil || err2 != nil || string(want) != string(body)+"\n" {
		t.Fatalf("%v, %v:\n%s", err1, err2, body)
	}
	if err := back.decode(want); err != nil || !reflect.DeepEqual(back, r) {
		t.Errorf("decoded %+v, %v", back, err)
	}
	// A node decodes what a client writes through it, so no client can trim past a hold.
	if back.decode(bytes.Replace(want, []byte(`"trim_before": 4`), []byte(`"trim_before": 5`), 1)) == nil {
		t.Error("a trim point above a hold was accepted")
	}
}

// A loss has happened already. A hold that stopped its acceptance would only keep the log closed.
func TestAHoldStopsADiscardButNotAnAcceptedLoss(t *testing.T) {
	r := sampleRecord()
	r.Holds = []Hold{{Name: "lake", From: r.TrimBefore}}
	for act, isStopped := range map[Act]bool{Discard: true, AcceptLoss: false} {
		d := Destruction{Act: act, Name: r.Name, ID: r.ID, Through: r.TrimBefore + 9}
		if err := d.Decide(&r); (err != nil) != isStopped {
			t.Errorf("%s: %v", act, err)
		}
	}
}
