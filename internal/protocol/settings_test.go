package protocol

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
)

// A program reads the options that a newer one wrote as long as it knows those that are set.
func TestAddedOptionsGrow(t *testing.T) {
	type first struct {
		Small uint16
		Yes   bool
	}
	type second struct {
		first
		Large uint64
	}
	if b := appendFields([]byte("x"), &second{}); string(b) != "x" {
		t.Errorf("options that are not set take bytes: %x", b)
	}
	b := appendFields(nil, &first{0, true})
	if want := "\x03\x00\x00\x01"; string(b) != want {
		t.Errorf("options are %x, want %x", b, want)
	}
	var newer second
	if err := readFields(b, &newer); err != nil || newer != (second{first: first{0, true}}) {
		t.Errorf("the newer program reads %+v, %v", newer, err)
	}
	var older first
	if err := readFields(appendFields(nil, &second{first: first{7, false}}), &older); err != nil ||
		older != (first{7, false}) {
		t.Errorf("the older program reads %+v, %v", older, err)
	}
	b = appendFields(nil, &second{Large: 1})
	if err := readFields(b, &older); !errors.Is(err, ErrBadMessage) || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("the older program reads an option that it does not know: %v", err)
	}
	for n := 1; n < len(b); n++ {
		if err := readFields(b[:n], &newer); !errors.Is(err, ErrBadMessage) {
			t.Errorf("cut to %d of %d bytes: %v", n, len(b), err)
		}
	}
	if err := readFields(append(b, 0), &newer); !errors.Is(err, ErrBadMessage) {
		t.Errorf("with a byte more: %v", err)
	}
}

// The length stands in one byte, and each field needs a fixed size.
func TestAddedOptionsFit(t *testing.T) {
	if n := binary.Size(AddedOptions{}); n < 0 || n > 255 {
		t.Errorf("AddedOptions take %d bytes", n)
	}
}

// The flush age changes without an activation, and a restart keeps it.
func TestShardTakesAFlushAge(t *testing.T) {
	s := NewShard(5, Rules{})
	var out Out
	s.Step(0, 0, &Open{Log: 2, Epoch: 1}, &out)
	s.Step(0, 0, &Activate{Log: testLog, Epoch: 1, Incarnation: 5, Start: 1, History: History{{1, 1}},
		Settings: Settings{Name: "log", Window: 4, FlushAgeMS: 7}}, &out)
	s.Finish(&out)
	for _, want := range []int{1, 0} { // the second time nothing changes
		out.Reset()
		for _, log := range []LogID{testLog, 2, 3} { // activated, promised alone, unknown
			s.SetFlushAge(log, 9, &out)
		}
		s.Finish(&out)
		if len(out.State) != want {
			t.Fatalf("%d state values are written, want %d", len(out.State), want)
		}
		for _, w := range out.State {
			if l, err := decodeState(w.Log, w.Value); err != nil || w.Log != testLog || l.settings.FlushAgeMS != 9 {
				t.Errorf("log %v: %+v, %v", w.Log, l, err)
			}
		}
	}
}
