// Package input reads values and text files in the forms in which people type and save them.
//
// A form with one plausible meaning is accepted. A form with several, such as 1,500 or 100G, gets
// an error that names the cause. Errors do not repeat the value; the caller knows where it stands.
package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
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

// Decode drops a byte order mark, and converts UTF-16 with such a mark to UTF-8. Other bytes stay
// as they are, because a path need not be UTF-8.
func Decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(encoding.BOMOverride(transform.Nop), raw)
	return text, err
}

// Text is like [Decode], but also ends every line with LF, and drops a final Ctrl-Z.
func Text(raw []byte) ([]byte, error) {
	decoded, err := Decode(raw)
	text := strings.TrimSuffix(lineEnds.Replace(string(decoded)), "\x1a")
	// A mark may begin any line, because files are joined with cat.
	return []byte(strings.ReplaceAll(strings.TrimLeft(text, byteOrderMark), "\n"+byteOrderMark, "\n")), err
}

// NoZeros is a rule that all of our grammars share: no name or value contains a zero byte.
func NoZeros[T string | []byte](text T) error {
	if strings.Contains(string(text), "\x00") {
		return errors.New("it contains a zero byte, as UTF-32 and UTF-16 without a byte order mark do; " +
			"save it as UTF-8")
	}
	return nil
}

// JSON decodes exactly one value, and refuses unknown fields, and keys that are repeated in any
// case. Errors name the line if they can.
func JSON(text []byte, into any) error {
	if err := NoZeros(text); err != nil {
		return err
	}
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

// ReadCredentials returns the text of a file of credentials. It drops the spaces around each line,
// which text from YAML or a mail brings along, and which would hide a PEM block.
func ReadCredentials(path string) ([]byte, error) {
	text, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	// Programs in C may end a PEM file as they end a string.
	if err := NoZeros(bytes.TrimRight(text, "\x00")); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		lines[i] = Trim(line)
	}
	return []byte(strings.Join(lines, "\n")), nil
}
