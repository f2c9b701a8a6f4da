package raftlst

import (
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

var someTime = time.Date(2026, 3, 1, 12, 30, 15, 123456789, time.UTC)

func encoded(l *raft.Log, commit uint64) []byte {
	return append(append(appendHead(nil, l, commit), l.Extensions...), l.Data...)
}

func TestEntriesComeBackAsTheyWere(t *testing.T) {
	zone := time.FixedZone("", -90*60)
	for name, l := range map[string]raft.Log{
		"nothing": {Index: 5},
		"all fields": {
			Index: 5, Term: 1 << 40, Type: raft.LogConfiguration,
			Data: []byte("data"), Extensions: []byte("more"), AppendedAt: someTime,
		},
		"a large type":   {Index: 5, Type: 200, Data: []byte{0}},
		"local time":     {Index: 5, AppendedAt: someTime.Local()},
		"another zone":   {Index: 5, AppendedAt: someTime.In(zone)},
		"zone of 1850":   {Index: 5, AppendedAt: someTime.In(time.FixedZone("", 561))},
		"the year 1":     {Index: 5, AppendedAt: time.Time{}.Add(1)},
		"the year 9999":  {Index: 5, AppendedAt: time.Date(9999, 1, 1, 0, 0, 0, 1, time.UTC)},
		"only extension": {Index: 5, Extensions: make([]byte, 300)},
	} {
		for _, commit := range []uint64{0, 1, 5} {
			p := encoded(&l, commit)
			got := raft.Log{Term: 9, Data: []byte("old"), Extensions: []byte("old"), AppendedAt: someTime}
			told, err := decode(p, 5, &got)
			if err != nil || told != commit || !reflect.DeepEqual(got, l) {
				t.Errorf("%s: got %+v, commit %d, %v; want %+v, commit %d", name, got, told, err, l, commit)
			}
		}
	}
}

// If the zone cannot be encoded, the instant is still preserved.
func TestImpossibleZone(t *testing.T) {
	l := raft.Log{Index: 1, AppendedAt: someTime.In(time.FixedZone("", 40000*60+1))}
	var got raft.Log
	if _, err := decode(appendHead(nil, &l, 0), 1, &got); err != nil || !got.AppendedAt.Equal(someTime) {
		t.Errorf("got %v, %v; want %v", got.AppendedAt, err, someTime)
	}
}

// A later version of hashicorp/raft may add a field. Then this test asks for a place in the
// encoding.
func TestEveryFieldIsEncoded(t *testing.T) {
	var l raft.Log
	v := reflect.ValueOf(&l).Elem()
	for i := range v.NumField() {
		switch f := v.Field(i); f.Interface().(type) {
		case time.Time:
			f.Set(reflect.ValueOf(someTime))
		case []byte:
			f.SetBytes([]byte{byte(i)})
		default:
			f.SetUint(uint64(i + 1))
		}
	}
	var got raft.Log
	if _, err := decode(encoded(&l, 0), l.Index, &got); err != nil || !reflect.DeepEqual(got, l) {
		t.Errorf("got %+v, %v; want %+v", got, err, l)
	}
}

// Stores on disk are read by later versions: what these bytes mean must not change.
func TestEntryFormat(t *testing.T) {
	l := raft.Log{
		Index: 300, Term: 7, Type: raft.LogBarrier,
		Data: []byte("data"), Extensions: []byte("ext"), AppendedAt: someTime,
	}
	if got, want := hex.EncodeToString(encoded(&l, 298)), "5c071573a05180b79818000203657874"+"64617461"; got != want {
		t.Errorf("an entry is encoded as\n%s, want\n%s", got, want)
	}
}

func FuzzDecode(f *testing.F) {
	all := raft.Log{Index: 4, Term: 1, Type: 9, Extensions: []byte("e"), Data: []byte("d"), AppendedAt: someTime}
	f.Add(encoded(&all, 3), uint64(4))
	f.Add([]byte{timeBinary, 1, 3, 1, 2, 3}, uint64(4))
	f.Fuzz(func(t *testing.T, p []byte, index uint64) {
		var l, again raft.Log
		commit, err := decode(p, index, &l)
		if err != nil {
			return
		}
		if len(l.Data)+len(l.Extensions) > len(p) {
			t.Fatalf("%d bytes decode to %d", len(p), len(l.Data)+len(l.Extensions))
		}
		p = encoded(&l, commit)
		if c, err := decode(p, index, &again); err != nil || c != commit || !again.AppendedAt.Equal(l.AppendedAt) {
			t.Fatalf("%+v, commit %d becomes %+v, %d, %v", l, commit, again, c, err)
		}
	})
}
