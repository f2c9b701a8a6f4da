package cli

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// A misspelt variable leaves its setting at the default, which for a key file means plain text. So
// a near miss is refused, unless a flag or the right variable gives that setting. A value in the
// file does not count, because the variable may be meant to override it. Other variables with our
// prefix pass, because they may be the user's own.

// injected matches the variables that Kubernetes and Docker set for a service whose name begins
// with btrlog.
var injected = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT|PORT_\d+_[A-Z]+(_[A-Z]+)?)$`)

// kindOfValue matches the last word of a name, which people add, drop and swap.
var kindOfValue = regexp.MustCompile(`(FILE|FILES|DIR|PATH|URL|RING)$`)

// showsMistakes names the annotation of a command that prints its report before it refuses.
const showsMistakes = "btrlog_shows_mistakes"

// stranger is a variable that seems meant for us, but matches no setting.
type stranger struct {
	name  string
	meant []string // empty unless it is a near miss
}

func (s stranger) String() string {
	text := s.name + " is set but matches no setting"
	if len(s.meant) > 0 {
		text += "; did you mean " + strings.Join(s.meant, " or ") + "?"
	}
	return text
}

// refuseNearMisses returns an error for the first variable that is a near miss.
func refuseNearMisses(cmd *cobra.Command) error {
	names := variablesForUs()
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		names = slices.DeleteFunc(names, func(name string) bool { return name == Variable(KeyOf(f)) })
	})
	if len(names) == 0 { // Settings would build the whole tree of commands once more
		return nil
	}
	for _, s := range strangers(names, Settings()) {
		if slices.ContainsFunc(s.meant, func(variable string) bool { return !isGiven(cmd, variable) }) {
			return Usagef("%s Correct its name, or unset it. If it is your own, set the setting's variable too", s)
		}
	}
	return nil
}

// isGiven reports whether a setting has a value from its variable, or from the command line.
func isGiven(cmd *cobra.Command, variable string) bool {
	given := input.Value(os.Getenv(variable)) != ""
	cmd.Flags().Visit(func(f *pflag.Flag) { // it leaves out the flags that ApplySettings fills in
		key := KeyOf(f)
		if f.Name == ConfigName {
			key = ConfigName
		}
		given = given || key != "" && Variable(key) == variable && input.Trim(f.Value.String()) != ""
	})
	return given
}

// variablesForUs returns the sorted names of the variables that have a value and more or less our
// prefix.
func variablesForUs() (names []string) {
	for _, entry := range os.Environ() {
		name, value, _ := strings.Cut(entry, "=")
		if _, isOurs := cutPrefix(name); isOurs && value != "" && name != EnvConfig && name != envBorrowed {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// cutPrefix returns the letters and digits of a name that follow our prefix, in capitals. The
// prefix may have one mistake.
func cutPrefix(name string) (rest string, found bool) {
	words := strings.FieldsFunc(strings.ToUpper(name), func(r rune) bool { return strings.ContainsRune("_-. ", r) })
	if rest, found = strings.CutPrefix(strings.Join(words, ""), "BTRLOG"); found {
		return rest, true
	}
	if len(words) > 1 && editDistance(words[0], "BTRLOG") == 1 {
		return strings.Join(words[1:], ""), true
	}
	return "", false
}

// strangers returns those of the variables that match no setting.
func strangers(names []string, settings []*pflag.Flag) (all []stranger) {
	keys := []string{ConfigName}
	for _, f := range settings {
		keys = append(keys, KeyOf(f))
	}
	for _, name := range names {
		if slices.ContainsFunc(keys, func(key string) bool { return Variable(key) == name }) {
			continue
		}
		s := stranger{name: name}
		if !injected.MatchString(name) {
			s.meant = meantVariables(name, keys)
		}
		all = append(all, s)
	}
	return all
}

// meantVariables returns the variables of the keys that a name misses most narrowly.
func meantVariables(name string, keys []string) (meant []string) {
	typed, _ := cutPrefix(name)
	best := -1
	for _, key := range keys {
		d, isNear := distanceToKey(typed, key, keys)
		if !isNear || best >= 0 && d > best {
			continue
		}
		if d != best {
			best, meant = d, nil
		}
		meant = append(meant, Variable(key))
	}
	return meant
}

// distanceToKey compares what follows the prefix of a variable with a key. Short words allow fewer
// mistakes, or HOME would pass for ZONE.
func distanceToKey(typed, key string, keys []string) (distance int, isNear bool) {
	right, _ := cutPrefix(Variable(key))
	distance = editDistance(typed, right)
	if distance <= min(len(right)/3, 2) {
		return distance, true
	}

	if !strings.Contains(key, ".") { // people give a shared setting the section of their command
		for _, other := range keys {
			if section, _, has := strings.Cut(other, "."); has && typed == strings.ToUpper(section)+right {
				return distance, true
			}
		}
	}
	stem := func(s string) string { return strings.TrimSuffix(kindOfValue.ReplaceAllString(s, ""), "S") }
	meansKeys := key == keyFileName && strings.HasPrefix(typed, "ENCRYPT")
	return distance, stem(typed) == stem(right) || meansKeys
}

// refuseEmptyKeyFile refuses an empty --key-file or variable that overrides nothing. That is what a
// shell makes of a variable which was not set.
func (c *config) refuseEmptyKeyFile(cmd *cobra.Command) error {
	f := cmd.Flags().Lookup(keyFileName)
	if f == nil || KeyOf(f) == "" || input.Trim(f.Value.String()) != "" {
		return nil
	}
	place := Variable(keyFileName)
	_, isEmpty := os.LookupEnv(place)
	if f.Changed {
		place, isEmpty = "--"+keyFileName, true
	}
	if _, from := c.Lookup(keyFileName); !isEmpty || from.Rank != FromDefault {
		return nil
	}
	return Usagef("%s is empty, so records would not be encrypted; name a key file, or leave it out", place)
}
