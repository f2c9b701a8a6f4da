package test

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (w *wire) versions() []kmsg.ApiVersionsResponseApiKey {
	return w.ask(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys
}

func TestVersions(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	equal(t, "the lowest listed version of Produce", l.versions()[0].MinVersion, 0)
	old := produce("t", batchOf("a"))
	old.Version = 2
	_, c := l.produced(l.ask(old))
	code(t, "a produce of version 2", c, kerr.UnsupportedVersion)
	l.send(&kmsg.ApiVersionsRequest{Version: 99})
	r := l.reply(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse)
	code(t, "ApiVersions of version 99", r.ErrorCode, kerr.UnsupportedVersion)
	equal(t, "the API that this refusal lists", r.ApiKeys[0].ApiKey, kmsg.ApiVersions.Int16())
}

func TestForgedMarkersAndShareGroupsAreRefused(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	for _, v := range l.versions() {
		if name := kmsg.NameForKey(v.ApiKey); strings.Contains(name, "Share") || strings.Contains(name, "Streams") {
			t.Fatalf("the gateway lists %s, which it does not have", name)
		}
	}
	for _, flag := range []int16{0x10, 0x20} {
		b := batchOf("aborted")
		b.Attributes = flag
		code(t, "a batch of a transaction", l.tryProduce("t", b), kerr.InvalidRecord)
	}
	equal(t, "the end after refused batches", l.offset("t", latest).Offset, 0)
	if !l.hangsUp(kmsg.NewPtrShareGroupHeartbeatRequest()) {
		t.Fatal("ShareGroupHeartbeat got a reply; want the connection closed")
	}
}

func TestBadBatchesAddNothing(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1, "max.message.bytes=200", "cleanup.policy=compact")
	described := l.ask(settings("t", "max.message.bytes")).(*kmsg.DescribeConfigsResponse)
	equal(t, "the topic's max.message.bytes", *described.Resources[0].Configs[0].Value, "200")
	code(t, "an oversized batch", l.tryProduce("t", batchOf("k="+strings.Repeat("x", 200))), kerr.MessageTooLarge)
	code(t, "a record without a key", l.tryProduce("t", batchOf("k=v", "no key")), kerr.InvalidRecord)
	for _, d := range damages {
		b := batchOf("k=v", "l=w")
		d.do(&b)
		code(t, "a batch with "+d.name, l.tryProduce("t", b), d.want)
	}
	equal(t, "the end after refused batches", l.offset("t", latest).Offset, 0)
}

var damages = []struct {
	name string
	want error
	do   func(*kmsg.RecordBatch)
}{
	{name: "a wrong checksum", want: kerr.CorruptMessage, do: func(b *kmsg.RecordBatch) { b.CRC++ }},
	{name: "a count above its offsets", want: kerr.InvalidRecord, do: func(b *kmsg.RecordBatch) { b.NumRecords++ }},
	{name: "fewer records than its count", want: kerr.InvalidRecord, do: func(b *kmsg.RecordBatch) {
		b.NumRecords++
		b.LastOffsetDelta++
	}},
	{name: "more records than its count", want: kerr.InvalidRecord, do: func(b *kmsg.RecordBatch) {
		b.NumRecords--
		b.LastOffsetDelta--
	}},
	{name: "a record that is cut short", want: kerr.InvalidRecord, do: func(b *kmsg.RecordBatch) {
		b.Records = b.Records[:len(b.Records)-1]
	}},
	{name: "a time in the future", want: kerr.InvalidTimestamp, do: func(b *kmsg.RecordBatch) {
		b.FirstTimestamp *= 2
	}},
}

var codecs = []kgo.CompressionCodec{kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(),
	kgo.ZstdCompression()}

func compressed(b kmsg.RecordBatch, codec kgo.CompressionCodec) kmsg.RecordBatch {
	data, kind := must(kgo.DefaultCompressor(codec)).Compress(new(bytes.Buffer), b.Records)
	b.Records = data
	b.Attributes = int16(kind)
	return b
}

func TestBombsAndOversizedRequests(t *testing.T) {
	f := startFleet(t, 1)
	f.dial(0).create("t", 1, "max.message.bytes=99000000")
	zeros := batchOf("x")
	zeros.Records = make([]byte, 1<<20)
	for _, codec := range codecs {
		bomb := compressed(zeros, codec)
		bomb.Records = bytes.Repeat(bomb.Records, 1000)
		if codec == kgo.SnappyCompression() {
			bomb.Records = []byte("\xff\xff\xff\xff\x07")
		}
		var all []*wire
		for i := range 8 {
			all = append(all, f.dial(0))
			all[i].send(produce("t", bomb))
		}
		for _, w := range all {
			_, c := w.produced(w.reply(produce("t", batchOf())))
			code(t, "a decompression bomb", c, kerr.MessageTooLarge)
		}
	}
	for _, start := range []string{"\x7f\xff\xff\xff\x00\x00", "\xff\xff\xff\xff\x00\x03", "GET / HTTP/1.1\r\n",
		"\x00\x00\x00\x00",
		string(frame(&kmsg.DescribeGroupsRequest{Groups: make([]string, 900_000)})),
		string(frame(&kmsg.ProduceRequest{Version: 9, Topics: make([]kmsg.ProduceRequestTopic, 900_000)})),
	} {
		w := f.dial(0)
		_, _ = w.Write([]byte(start))
		if !w.hangsUp(metadata("t")) {
			t.Fatalf("a connection that began with %.20q got a reply; want it closed", start)
		}
	}
	equal(t, "the offset of the first good batch", f.dial(0).produce("t", batchOf("fine")), 0)
	status := must(os.ReadFile(fmt.Sprintf("/proc/%d/status", f.gateways[0].Pid)))
	peak := must(strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))) >> 10
	t.Logf("peak memory %d MiB", peak)
	if peak >= 1024 {
		t.Fatalf("the gateway took %d MiB; want less than 1024", peak)
	}
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

// scramble fills a request with values that name real things, or lie at the edges. It asks for no
// waits.
func scramble(random *rand.Rand, v reflect.Value, name string) {
	switch {
	case !v.CanSet(), name == "MaxWaitMillis":
	case name == "RebalanceTimeoutMillis", name == "Acks":
		v.SetInt(1)
	case name == "SessionTimeoutMillis":
		v.SetInt(pick[int64](random, 0, 6000))
	case v.CanInt():
		v.SetInt(pick[int64](random, 0, 0, 0, 1, 2, 2, -1, -1, -2, -3, math.MaxInt32, math.MinInt32, math.MaxInt64,
			math.MinInt64))
	case v.Kind() == reflect.Bool:
		v.SetBool(random.IntN(2) == 0)
	case v.Kind() == reflect.String:
		v.SetString(pick(random, "t", "t", "t", "a.b", "", "", "\xff/\x00", "a/b\n\"", "cleanup.policy", "compact"))
	case v.Type() == reflect.TypeFor[[]byte]():
		v.SetBytes(pick(random, nil, []byte{0}, produce("", batchOf("k=v")).Topics[0].Partitions[0].Records))
	case v.Kind() == reflect.Pointer && random.IntN(2) == 0:
		v.Set(reflect.New(v.Type().Elem()))
		scramble(random, v.Elem(), name)
	case v.Kind() == reflect.Slice:
		for i := range random.IntN(3) {
			v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
			scramble(random, v.Index(i), name)
		}
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			scramble(random, value, field.Name)
		}
	}
}

func TestEveryOddRequestGetsAReply(t *testing.T) {
	l := startLocal(t)
	random := rand.New(rand.NewPCG(*seed, 0))
	versions := l.versions()
	for range 2000 * *scale {
		v := pick(random, versions...)
		req := kmsg.RequestForKey(v.ApiKey)
		scramble(random, reflect.ValueOf(req).Elem(), "")
		req.SetVersion(v.MinVersion + int16(random.IntN(int(v.MaxVersion-v.MinVersion+1))))
		if l.hangsUp(req) {
			t.Fatalf("no reply to %#v", req)
		}
	}
	l.restart()
	groups := l.ask(kmsg.NewPtrListGroupsRequest()).(*kmsg.ListGroupsResponse)
	code(t, "listing the groups after a restart", groups.ErrorCode, nil)
	for _, topic := range l.ask(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics {
		code(t, "asking for the end of "+*topic.Topic, l.offset(*topic.Topic, latest).ErrorCode, nil)
	}
}

func TestSmallRequestsCannotAskForMuch(t *testing.T) {
	w := startFleet(t, 1).dial(0)
	w.commit(commit("g", "spread", 0, strings.Repeat("x", 4096)))
	offsets := committed("g", "spread")
	configs := settings("spread")
	long := join("g", "")
	offsets.Topics[0].Partitions = make([]int32, 1000)
	configs.Resources = slices.Repeat(configs.Resources, 1000)
	long.Version = 6
	long.InstanceID = new("i")
	long.Protocols[0].Name = strings.Repeat("<", 600_000)
	for _, req := range []kmsg.Request{offsets, configs, long} {
		if n := len(w.ask(req).AppendTo(nil)); n > 5000 {
			t.Errorf("the reply to %T has %d bytes; want at most 5000", req, n)
		}
	}
}
