package protocol

import (
	"fmt"
	"slices"
	"strings"
)

// Profile names the failures that a log must survive (paper 3.3). The protocol only carries it to
// the nodes. Package placement gives it its meaning.
type Profile uint8

// The profiles. Their numbers are part of the wire format and of the nodes' state.
const (
	NoProfile Profile = iota
	SurviveNode
	SurviveZone
	SurviveZoneAndNode
	SurviveZoneAndNodeCheap
)

var profileNames = []string{"", "node", "zone", "zone+node", "zone+node-cheap"}

// Known reports whether this program knows the profile.
func (p Profile) Known() bool { return int(p) < len(profileNames) }

// String returns the profile's name, which is empty for NoProfile.
func (p Profile) String() string {
	if !p.Known() {
		return fmt.Sprintf("profile %d", uint8(p))
	}
	return profileNames[p]
}

// ParseProfile is the inverse of String.
func ParseProfile(name string) (Profile, error) {
	i := slices.Index(profileNames, name)
	if i < 0 {
		return 0, fmt.Errorf("%.40q is not a profile; choose one of %s", name, strings.Join(profileNames[1:], ", "))
	}
	return Profile(i), nil
}

// MarshalText returns the profile's name.
func (p Profile) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText accepts a profile's name.
func (p *Profile) UnmarshalText(text []byte) (err error) {
	*p, err = ParseProfile(string(text))
	return err
}
