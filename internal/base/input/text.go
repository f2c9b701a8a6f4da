// Package input reads values and text files in the forms in which people type and save them.
//
// A form with one plausible meaning is accepted. A form with several, such as 1,500 or 100G, gets
// an error that names the cause. Errors do not repeat the value; the caller knows where it stands.
package input

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxFileBytes limits how much is read, in case the user names the wrong file.
const MaxFileBytes = 1 << 20

// ErrTooLong means that a file has more than MaxFileBytes.
var ErrTooLong = errors.New("it is longer than 1 MiB")

// ReadFile returns the [Text] of a file.
func ReadFile(path string) ([]byte, error) {
	raw, err := ReadRaw(path)
	if err != nil {
		return nil, err
	}
	text, err := Text(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// ReadRaw returns the bytes of a file of at most MaxFileBytes.
func ReadRaw(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it was only read
	raw, err := io.ReadAll(io.LimitReader(f, MaxFileBytes+1))
	if err == nil && len(raw) > MaxFileBytes {
		return nil, fmt.Errorf("%s: %w", path, ErrTooLong)
	}
	return raw, err
}

const byteOrderMark = "\ufeff"

var lineEnds = strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n")

// Text converts UTF-16 and UTF-32 to UTF-8, ends every line with LF, and drops byte order marks and
// a final Ctrl-Z. Other bytes stay as they are, because a path need not be UTF-8.
func Text(raw []byte) ([]byte, error) {
	text := string(raw)
	if width, order := encodingOf(raw); width > 1 {
		if len(raw)%width != 0 {
			return nil, fmt.Errorf("it is UTF-%d that ends within a character; save it as UTF-8", 8*width)
		}
		text = decode(raw, width, order)
		if mixed(raw, width, order) {
			return nil, fmt.Errorf("it begins as UTF-%d, but goes on in another encoding; save it as UTF-8", 8*width)
		}
	}
	text = strings.TrimSuffix(lineEnds.Replace(text), "\x1a")
	// A mark may begin any line, because files are joined with cat.
	return []byte(strings.ReplaceAll(strings.TrimLeft(text, byteOrderMark), "\n"+byteOrderMark, "\n")), nil
}

// encodingOf returns the width of a code unit. Without a mark it relies on the first character,
// which is ASCII in all of our files.
func encodingOf(raw []byte) (int, binary.ByteOrder) {
	for _, width := range []int{4, 2} {
		for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
			if len(raw) < width {
				continue
			}
			if c := unit(raw, width, order); c == 0xfeff || c >= '\t' && c <= '~' {
				return width, order
			}
		}
	}
	return 1, nil
}

func unit(raw []byte, width int, order binary.ByteOrder) rune {
	if width == 2 {
		return rune(order.Uint16(raw))
	}
	return rune(order.Uint32(raw))
}

func decode(raw []byte, width int, order binary.ByteOrder) string {
	var runes []rune
	for ; len(raw) > 0; raw = raw[width:] {
		c := unit(raw, width, order)
		if last := len(runes) - 1; last >= 0 && utf16.DecodeRune(runes[last], c) != unicode.ReplacementChar {
			runes[last] = utf16.DecodeRune(runes[last], c)
		} else {
			runes = append(runes, c)
		}
	}
	return string(runes)
}

// mixed reports whether a line of ASCII was appended, as 'echo >>' does. As UTF-16 it would turn
// into other characters, and could vanish in a comment.
func mixed(raw []byte, width int, order binary.ByteOrder) bool {
	return raw[len(raw)-1] == '\n' && unit(raw[len(raw)-width:], width, order) != '\n'
}

// JSON decodes exactly one value, and refuses unknown fields, and keys that are repeated in any
// case. Errors name the line if they can.
func JSON(text []byte, into any) error {
	line := func(offset int64) int { return 1 + bytes.Count(text[:min(offset, int64(len(text)))], []byte("\n")) }
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	switch err := d.Decode(into); {
	case errors.As(err, &syntax):
		return fmt.Errorf("line %d: %w; JSON has straight double quotes, no comments, and no comma before ] or }",
			line(syntax.Offset), err)
	case errors.As(err, &kind):
		return fmt.Errorf("line %d: %w", line(kind.Offset), err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the text ends before its JSON value does")
	case err != nil:
		return err
	}
	if rest := bytes.TrimLeftFunc(text[d.InputOffset():], blank); len(rest) > 0 {
		return fmt.Errorf("line %d: there is text after the end of the JSON value", line(int64(len(text)-len(rest))))
	}
	return checkKeys(text)
}

// Steers reports whether a terminal takes r as a command, or reorders or breaks a line for it.
func Steers(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Escape writes invalid bytes, and the characters for which [Steers] holds, as escapes. It leaves
// tabs and line feeds alone. Valid JSON keeps its meaning.
func Escape(s string) string {
	var b strings.Builder
	done := 0
	for i, r := range s {
		size := utf8.RuneLen(r)
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(s[i:], string(utf8.RuneError)):
			b.WriteString(s[done:i] + `\x` + strconv.FormatUint(uint64(s[i]), 16))
			done = i + 1
		case Steers(r) && r != '\t' && r != '\n':
			fmt.Fprintf(&b, `%s\u%04x`, s[done:i], r)
			done = i + size
		}
	}
	if done == 0 {
		return s
	}
	return b.String() + s[done:]
}
