package mount

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

var sampleChunk = chunk{Owner: 7, Cut: 16, Nonce: 99, Number: 1, Size: 100, Key: strings.Repeat("k", keyBytes)}

// sampleManifest migrates the sample log, and returns its cut and a manifest.
func sampleManifest(t testing.TB) (cut, encoded []byte) {
	_, tr := sampleLog(t)
	r := tr.bareSnapshot()
	r.settings = &settings{1, 2, 3, 4, true}
	if err := tr.replay(16, r.encode(nil), tr.Cache.reserve); err != nil {
		t.Fatal(err)
	}
	tr.remember(tr.Inodes[2], "old", tr.Inodes[3], 12)
	var c codec
	d := tr.draft()
	d.chunks = []chunk{sampleChunk}
	d.frames[3][0] = frameRef{1, 30, 28}
	d.fields(&c)
	return r.encode(nil), c.buf
}

func TestGoldenCheckpoint(t *testing.T) {
	cut, encoded := sampleManifest(t)
	name := manifestName{16, 99, 1, 5}
	r := record{kind: kindCheckpoint, checkpoint: checkpoint{20, 21, name}}
	x := index{Version: indexVersion, Latest: 17, Floor: 16, Spare: 3, Pins: []pin{{"fork", 8, name}}}
	golden(t, "testdata/checkpoint.txt", fmt.Sprintf("cut %x\nrecord %x\n%s %x\n%s %x\n%s\n", cut, r.encode(nil),
		name.part(0), encoded, sampleChunk.name(), sampleChunk.framer().append(nil, []byte("content")), x.encode()))

	m, err := decodeManifest(encoded)
	if err != nil {
		t.Fatal(err)
	}
	tr := emptyTree(t)
	if err := tr.restore(m, tr.Cache.reserve); err != nil || tr.History.Count != 1 ||
		tr.Inodes[3].Extents[0].Frame.in(tr.Chunks) != (frameAt{sampleChunk, 30, 28}) {
		t.Errorf("the manifest is restored as %+v, %v", tr.Inodes[3], err)
	}
}

func TestFramesAreValidOnlyWholeAndInPlace(t *testing.T) {
	var scratch [extentSize]byte
	for _, k := range []chunk{sampleChunk, {}} {
		for _, content := range [][]byte{{1}, bytes.Repeat([]byte("page"), extentSize/4)} {
			frame := k.framer().append(nil, content)
			got, err := k.framer().decode(bytes.Clone(frame), 0, &scratch)
			if err != nil || !bytes.Equal(got[:usedLength(got[:])], content) || len(frame) > 200 {
				t.Fatalf("the frame %s gives %v", hex.EncodeToString(frame), err)
			}
			for i := range frame {
				flipped := bytes.Clone(frame)
				flipped[i] ^= 1
				_, errFlipped := k.framer().decode(flipped, 0, &scratch)
				_, errCut := k.framer().decode(frame[:i], 0, &scratch)
				if _, errMoved := k.framer().decode(frame, uint32(i+1), &scratch); errFlipped == nil || errCut == nil ||
					errMoved == nil {
					t.Errorf("byte %d: %v, %v, %v", i, errFlipped, errCut, errMoved)
				}
			}
		}
	}
}

// A tree that was restored from any manifest must give a valid manifest again.
func FuzzManifest(f *testing.F) {
	_, encoded := sampleManifest(f)
	f.Add(encoded)
	restore := func(data []byte) (*tree, error) {
		m, err := decodeManifest(data)
		if err != nil {
			return nil, err
		}
		tr := newTree(nil, attrs{Mode: syscall.S_IFDIR})
		return tr, tr.restore(m, func(extents int) error {
			if tr.Cache.extents+extents > 1000 {
				return syscall.ENOSPC
			}
			return nil
		})
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if tr, err := restore(data); err == nil {
			var c codec
			tr.draft().fields(&c)
			if _, err := restore(c.buf); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestKernelsWithoutMappingsAreRecognized(t *testing.T) {
	in := fuse.InitIn{Flags: fuse.CAP_INIT_EXT, Flags2: fuse.CAP_DIRECT_IO_ALLOW_MMAP >> 32}
	request := unsafe.Slice((*byte)(unsafe.Pointer(&in)), unsafe.Sizeof(in))
	if !allowsMappings(request) || allowsMappings(request[:unsafe.Offsetof(in.Flags2)]) {
		t.Error("the capability is misread")
	}
}
