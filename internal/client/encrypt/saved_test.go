package encrypt

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

func TestKeyFileAsPeopleSaveIt(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clean := string(NewKeys(now).Prepared(now).Text())
	wide, err := binary.Append(nil, binary.BigEndian, utf16.Encode([]rune("\ufeff"+clean)))
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"BOM":      "\ufeff" + clean,
		"UTF-16":   string(wide),
		"CR":       strings.ReplaceAll(clean, "\n", "\r"),
		"comments": strings.ReplaceAll(clean, "\n", "  # a\x00note\r\n"),
		"capitals": strings.ReplaceAll(strings.ToUpper(clean), strings.ToUpper(fileMagic), fileMagic),
	} {
		if k, err := ParseKeys([]byte(text)); err != nil || string(k.Text()) != clean {
			t.Errorf("%s: other keys, or %v", name, err)
		}
	}
	if _, err := ParseKeys(wide[2:]); err == nil || !strings.Contains(err.Error(), "without a byte order mark") {
		t.Errorf("UTF-16 without a mark: %v", err)
	}
}
