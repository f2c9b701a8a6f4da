package files

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"unicode/utf8"

	"github.com/klauspost/compress/s2"
	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"

	"github.com/btrlog/btrlog"
)

// Format is a kind of file, and its extension.
type Format string

const (
	// Parquet has the columns lsn, position and data, and is compressed with Snappy.
	Parquet Format = "parquet"
	// JSONLines has the keys lsn, position, text and base64. A record that is UTF-8 without a zero
	// byte is in text, any other in base64, and the unused key is null.
	JSONLines Format = "jsonl"
)

// lastKey names the LSN of the last row in a Parquet file's footer, so that a resume decodes no
// row.
const lastKey = "btrlog.last_lsn"

type row struct {
	LSN      uint64 `parquet:"lsn"`
	Position uint64 `parquet:"position"`
	Data     []byte `parquet:"data,plain"`
}

// quickSnappy writes Snappy's format. The library's own encoder searches harder for repeats, which
// would take half of an export's time.
type quickSnappy struct{ compress.Codec }

func (quickSnappy) Encode(dst, src []byte) ([]byte, error) {
	return s2.EncodeSnappy(dst[:cap(dst)], src), nil
}

// encode appends a whole file to out. There must be at least one record.
func (f Format) encode(out *bytes.Buffer, records []btrlog.Record) error {
	if f == JSONLines {
		for _, r := range records {
			out.Grow(2*len(r.Data) + 100)
			out.Write(appendLine(out.AvailableBuffer(), r))
		}
		return nil
	}
	w := parquet.NewGenericWriter[row](out, parquet.Compression(quickSnappy{&parquet.Snappy}),
		parquet.SkipPageBounds("data"), parquet.SkipPageStatistics("data"), parquet.WriteBufferSize(0),
		parquet.KeyValueMetadata(lastKey, strconv.FormatUint(uint64(records[len(records)-1].LSN), 10)))
	var err error
	rows := make([]row, 0, 256)
	for i := 0; i < len(records) && err == nil; i++ {
		r := &records[i]
		rows = append(rows, row{LSN: uint64(r.LSN), Position: uint64(r.Position), Data: r.Data})
		if len(rows) == cap(rows) || i+1 == len(records) {
			_, err = w.Write(rows)
			rows = rows[:0]
		}
	}
	return errors.Join(err, w.Close())
}

// appendLine appends a record as one line of JSON.
func appendLine(b []byte, r btrlog.Record) []byte {
	b = append(b, `{"lsn":`...)
	b = strconv.AppendUint(b, uint64(r.LSN), 10)
	b = append(b, `,"position":`...)
	b = strconv.AppendUint(b, uint64(r.Position), 10)
	if bytes.IndexByte(r.Data, 0) >= 0 || !utf8.Valid(r.Data) { // as text, each zero would take six bytes
		b = append(b, `,"text":null,"base64":"`...)
		b = base64.StdEncoding.AppendEncode(b, r.Data)
		return append(b, "\"}\n"...)
	}
	b = append(b, `,"text":"`...)
	plain := 0 // where the bytes begin that need no escape and are not copied yet
	for i, c := range r.Data {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		b = append(b, r.Data[plain:i]...)
		plain = i + 1
		if c < ' ' {
			b = append(b, '\\', 'u', '0', '0', '0'+c>>4, "0123456789abcdef"[c&15])
		} else {
			b = append(b, '\\', c)
		}
	}
	b = append(b, r.Data[plain:]...)
	return append(b, "\",\"base64\":null}\n"...)
}

// lastLSN returns the LSN of a file's last row, or 0 if the file is damaged.
func (f Format) lastLSN(body []byte) btrlog.LSN {
	var last struct{ LSN uint64 }
	if f == JSONLines {
		lines, whole := bytes.CutSuffix(body, []byte("\n"))
		lastLine := lines[bytes.LastIndexByte(lines, '\n')+1:]
		if !whole || json.Unmarshal(lastLine, &last) != nil {
			return 0
		}
	} else if file, err := parquet.OpenFile(bytes.NewReader(body), int64(len(body))); err == nil {
		text, _ := file.Lookup(lastKey)
		last.LSN, _ = strconv.ParseUint(text, 10, 64)
	}
	return btrlog.LSN(last.LSN)
}
