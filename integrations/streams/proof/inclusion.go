package proof

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// ParseInclusion reads a proof that encoding/json has written. Use it for a proof from somebody
// else. [json.Unmarshal] takes the last of several keys that differ at most in case, and skips
// unknown ones, so other readers could find a record in the text that was never verified.
//
// ParseInclusion accepts only one object that has each of the four keys once, exactly as they are
// spelled, and nothing else.
func ParseInclusion(text []byte) (Inclusion, error) {
	var p Inclusion
	var data string // a []byte would also take an array of numbers
	err := decodeExactly(text, map[string]any{"lsn": &p.LSN, "position": &p.Position, "data": &data, "path": &p.Path})
	if err != nil {
		return Inclusion{}, err
	}
	// Decoders differ in what they make of line ends and stray bits.
	p.Data, err = base64.StdEncoding.DecodeString(data)
	if err != nil || base64.StdEncoding.EncodeToString(p.Data) != data {
		return Inclusion{}, errors.New(`"data" is not plain base64`)
	}
	return p, nil
}

// decodeExactly decodes an object that has exactly the given keys. It empties the map.
func decodeExactly(text []byte, members map[string]any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	if first, err := d.Token(); err != nil || first != json.Delim('{') {
		return errors.New("it is not a JSON object")
	}
	for d.More() {
		token, err := d.Token()
		if err != nil {
			return err
		}
		key, _ := token.(string) // in an object, the decoder returns nothing else here
		into, expected := members[key]
		if !expected {
			return fmt.Errorf("the key %+.40q is unknown or repeated", key)
		}
		delete(members, key)
		if err := d.Decode(into); err != nil {
			return fmt.Errorf("%q: %w", key, err)
		}
	}
	if _, err := d.Token(); err != nil {
		return errors.New("the text ends before the object does")
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("there is text after the object")
	}
	for key := range members {
		return fmt.Errorf("the key %q is missing", key)
	}
	return nil
}
