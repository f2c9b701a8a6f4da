package input

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

var (
	isoTime = pattern(`^(\d{4}-\d\d-\d\d)(?:[Tt]|\s+)(\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)?\s*(.*)$`)
	// Some programs print the zone's name after the offset.
	offset = pattern(`^([+-])(\d\d)(?::?(\d\d))?(?:\s+(?:[A-Z]{2,5}|[+-]\d+))?$`)
)

// Time reads a date and a time of day with a zone: Z, UTC, GMT, an offset such as +05:30, +0530 or
// +05, or a name such as Europe/Berlin. It refuses a time that the zone skips or has twice.
func Time(s string) (time.Time, error) {
	s = Trim(s)
	if t, err := time.Parse(time.RFC3339, s); err == nil {
		return t, nil
	}
	for _, layout := range []string{"Mon, _2 Jan 2006 15:04:05 GMT", time.RFC1123Z, "Mon Jan _2 15:04:05 UTC 2006"} {
		if t, err := time.Parse(layout, s); err == nil { // as HTTP, mail and 'date -u' write it
			return t, nil
		}
	}
	m := isoTime().FindStringSubmatch(s)
	if m == nil {
		return time.Time{}, errors.New("a time such as 2030-01-31T14:00:00Z is needed")
	}
	if m[3] == "" {
		m[3] = ":00"
	}
	wall, err := time.Parse(time.DateTime, m[1]+" "+m[2]+m[3])
	if err != nil {
		return time.Time{}, errors.New("there is no such date or time of day")
	}
	zone, err := zoneOf(m[4])
	if err != nil {
		return time.Time{}, err
	}
	return inZone(wall, zone)
}

func zoneOf(name string) (*time.Location, error) {
	const advice = "; add UTC, an offset such as +01:00, or a name such as Europe/Berlin"
	if m := offset().FindStringSubmatch(name); m != nil && m[2] < "24" && m[3] < "60" {
		d, _ := time.ParseDuration(m[1] + m[2] + "h0" + m[3] + "m") // the pattern admits only digits
		return time.FixedZone("", int(d/time.Second)), nil
	}
	switch word := Word(name); {
	case word == "":
		return nil, errors.New("the zone is missing" + advice)
	case word == "z", word == "utc", word == "gmt":
		return time.UTC, nil
	case strings.Contains(name, "/"):
		if zone, err := time.LoadLocation(name); err == nil {
			return zone, nil
		}
	}
	// IST and CST each name several zones, and programs disagree about the sign of UTC+2.
	return nil, fmt.Errorf("the zone %.40q is unknown or ambiguous%s", name, strings.Replace(advice, "add", "use", 1))
}

// inZone returns the one instant at which the zone's clocks show wall, which is given in UTC.
func inZone(wall time.Time, zone *time.Location) (found time.Time, err error) {
	err = fmt.Errorf("the clocks of %s skip that time; give an offset such as +01:00", zone)
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, east := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(east) * time.Second).In(zone)
		if _, actual := t.Zone(); actual != east {
			continue
		}
		if err == nil && !t.Equal(found) {
			return time.Time{}, fmt.Errorf("the clocks of %s show that time twice; give the offset, %s or %s",
				zone, found.Format("-07:00"), t.Format("-07:00"))
		}
		found = t
		err = nil
	}
	return found, err
}
