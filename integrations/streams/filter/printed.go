package filter

import (
	"bytes"
	"regexp"
)

const (
	// keptBytes holds a panic's message and the stack traces that follow it.
	keptBytes  = 32 << 10
	shownBytes = 200
)

// panicBegins matches the words with which Go and Rust report a panic.
var panicBegins = regexp.MustCompile(`panic: |fatal error: |panicked at `)

// printed keeps the end of what a module prints about one record.
type printed []byte

func (p *printed) Write(text []byte) (int, error) {
	*p = append(*p, lastBytes(text, keptBytes)...)
	if len(*p) > 2*keptBytes {
		*p = append((*p)[:0], lastBytes(*p, keptBytes)...)
	}
	return len(text), nil
}

// lastWords returns the message of the last panic, or else the end of the text.
func (p printed) lastWords() []byte {
	panics := panicBegins.FindAllIndex(p, -1)
	if len(panics) == 0 {
		return lastBytes(p, shownBytes)
	}
	message, _, _ := bytes.Cut(p[panics[len(panics)-1][0]:], []byte("\n\ngoroutine "))
	return message[:min(len(message), shownBytes)]
}

func lastBytes(text []byte, n int) []byte { return text[max(len(text)-n, 0):] }
