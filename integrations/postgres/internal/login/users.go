package login

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/xdg-go/scram"

	"github.com/btrlog/btrlog/internal/base/input"
)

// iterations is PostgreSQL's default.
const iterations = 4096

// Users maps each name to what is needed to check its password.
type Users map[string]scram.StoredCredentials

var verifierForm = regexp.MustCompile(`^SCRAM-SHA-256\$(\d+):([^$]+)\$([^:]+):(.+)$`)

// ParseUsers reads lines of the form NAME:SECRET. A secret is a password, or a SCRAM verifier as in
// pg_authid. Empty lines and lines that start with '#' are skipped. No error quotes a secret.
//
// A line whose secret is of another kind admits nobody. It gets a warning, so that it does not lock
// the other users out. A line that is probably mistyped gets one too.
func ParseUsers(text string) (users Users, warnings []string, _ error) {
	users = Users{}
	for i, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		if err := input.NoZeros(line); err != nil {
			return nil, nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		name, secret, _ := strings.Cut(line, ":")
		if _, twice := users[name]; name == "" || secret == "" || twice {
			return nil, nil, fmt.Errorf("line %d must have the form NAME:PASSWORD, with a name of its own", i+1)
		}
		if why := whyUnusable(name, secret); why != "" {
			warnings = append(warnings, fmt.Sprintf("line %d is skipped: %s", i+1, why))
			continue
		}
		if verifierForm.MatchString(bare(secret)) {
			secret = bare(secret)
		}
		if why := whyDoubtful(name, secret); why != "" {
			warnings = append(warnings, fmt.Sprintf("line %d: %s", i+1, why))
		}
		credentials, err := parseSecret(name, secret)
		if err != nil {
			return nil, nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		users[name] = credentials
	}
	if len(users) == 0 && len(warnings) > 0 {
		return nil, nil, fmt.Errorf("there is no usable line; %s", warnings[0])
	}
	if len(users) == 0 {
		return nil, nil, errors.New("there is no line of the form NAME:PASSWORD")
	}
	return users, warnings, nil
}

func parseSecret(name, secret string) (c scram.StoredCredentials, err error) {
	if !strings.HasPrefix(secret, mechanism+"$") {
		client, err := scram.SHA256.NewClient("", secret, "")
		if err != nil { // PostgreSQL uses a password that SASLprep rejects as it is.
			client, err = scram.SHA256.NewClientUnprepped("", secret, "")
		}
		if err != nil {
			return c, err
		}
		return client.GetStoredCredentialsWithError(factorsFor(name))
	}
	if parts := verifierForm.FindStringSubmatch(secret); parts != nil {
		decode := func(text string) []byte {
			data, bad := base64.StdEncoding.DecodeString(text)
			err = errors.Join(err, bad)
			return data
		}
		c.Iters, err = strconv.Atoi(parts[1])
		c.Salt = string(decode(parts[2]))
		c.StoredKey = decode(parts[3])
		c.ServerKey = decode(parts[4])
	}
	if err != nil || c.Iters < 1 || len(c.StoredKey) != sha256.Size || len(c.ServerKey) != sha256.Size {
		return c, errors.New("the SCRAM verifier is incomplete; copy all of rolpassword from pg_authid")
	}
	return c, nil
}

func factorsFor(name string) scram.KeyFactors {
	salt := sha256.Sum256([]byte(decoy + name))
	return scram.KeyFactors{Salt: string(salt[:16]), Iters: iterations}
}
