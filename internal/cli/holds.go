package cli

import "regexp"

// ProtectHold is the hold that 'log protect' sets.
const ProtectHold = "protect"

// groupsHold matches the names in integrations/streams/FORMAT.md. A build without groups needs them
// too.
var groupsHold = regexp.MustCompile(`^order(\.[0-9a-f]{16}\.[0-9]+)?$`)

// IsGroupsHold reports whether a group gives its holds such a name.
func IsGroupsHold(name string) bool { return groupsHold.MatchString(name) }
