package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/internal/tenancy"
)

var (
	errNotAdmin   = fmt.Errorf("%w Only a login with the right admin changes users", kerr.ClusterAuthorizationFailed)
	errNotMonitor = fmt.Errorf("%w Listing users needs the right monitor", kerr.ClusterAuthorizationFailed)
)

// describeUsers answers DescribeUserSCRAMCredentials, version 0, with the mechanisms of the named
// users, or of all.
func (c *call) describeUsers(
	req *kmsg.DescribeUserSCRAMCredentialsRequest,
) *kmsg.DescribeUserSCRAMCredentialsResponse {
	r := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	if c.user != nil && !c.user.Has(tenancy.Monitor) {
		r.ErrorCode, r.ErrorMessage = c.gateway.explain(errNotMonitor, nil)
		return r
	}
	users := c.gateway.catalog.View().Users
	var names []string
	for _, in := range req.Users {
		names = append(names, in.Name)
	}
	if len(names) == 0 {
		names = slices.Collect(maps.Keys(users))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		out := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: name}
		if users[name] == nil {
			out.ErrorCode = kerr.ResourceNotFound.Code
		}
		passwords := users[name].Clone().Passwords
		for i, m := range access.Mechanisms {
			if v, has := passwords[m]; has {
				out.CredentialInfos = append(out.CredentialInfos,
					kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
						Mechanism:  int8(i + 1),
						Iterations: v.Iterations,
					})
			}
		}
		r.Results = append(r.Results, out)
	}
	return r
}

// userChange is what a request asks for one user.
type userChange struct {
	passwords map[access.Mechanism]*access.Verifier // nil deletes
	refusal   error
}

// add notes the change of one password. The function verifier is nil for a deletion.
func (u *userChange) add(number int8, verifier func(access.Mechanism) (access.Verifier, error)) error {
	if number < 1 || int(number) > len(access.Mechanisms) {
		return kerr.UnsupportedSaslMechanism
	}
	m := access.Mechanisms[number-1]
	if _, twice := u.passwords[m]; twice {
		return kerr.DuplicateResource
	}
	u.passwords[m] = nil
	if verifier == nil {
		return nil
	}
	v, err := verifier(m)
	if err != nil {
		return fmt.Errorf("%w %v", kerr.UnacceptableCredential, err)
	}
	u.passwords[m] = &v
	return nil
}

// describe returns the audit log's words for the change of a user, who is nil if there is none.
func (u *userChange) describe(old *access.Login) (action, detail string) {
	left := old.Clone().Passwords
	var steps []string
	for _, m := range slices.Sorted(maps.Keys(u.passwords)) {
		if v := u.passwords[m]; v != nil {
			left[m] = *v
			steps = append(steps, "new password for "+string(m))
		} else {
			delete(left, m)
			steps = append(steps, "no password for "+string(m))
		}
	}
	detail = strings.Join(steps, ", ")
	switch {
	case len(left) == 0:
		return actionDeleteUser, detail
	case old == nil:
		return actionAddUser, detail
	}
	return actionChangeUser, detail
}

// alterUsers answers AlterUserSCRAMCredentials, version 0. It sets and deletes passwords, for each
// user either all or none. A new user has no rights, and one without a password is deleted.
func (c *call) alterUsers(req *kmsg.AlterUserSCRAMCredentialsRequest) *kmsg.AlterUserSCRAMCredentialsResponse {
	changes := map[string]*userChange{}
	add := func(name string, mechanism int8, verifier func(access.Mechanism) (access.Verifier, error)) {
		if changes[name] == nil {
			changes[name] = &userChange{passwords: map[access.Mechanism]*access.Verifier{}}
		}
		changes[name].refusal = cmp.Or(changes[name].refusal, changes[name].add(mechanism, verifier))
	}
	for _, in := range req.Deletions {
		add(in.Name, in.Mechanism, nil)
	}
	for _, in := range req.Upsertions {
		add(in.Name, in.Mechanism, func(m access.Mechanism) (access.Verifier, error) {
			return m.FromSalted(in.SaltedPassword, in.Salt, in.Iterations)
		})
	}
	r := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		out := kmsg.AlterUserSCRAMCredentialsResponseResult{User: name}
		out.ErrorCode, out.ErrorMessage = c.gateway.explain(c.alterUser(name, changes[name]), kerr.RequestTimedOut)
		r.Results = append(r.Results, out)
	}
	return r
}

func (c *call) alterUser(name string, change *userChange) error {
	// A gateway without credentials refuses too. Whoever reached it could otherwise change a user's
	// password for the other gateways.
	if c.user == nil || !c.user.Has(tenancy.Admin) {
		return errNotAdmin
	}
	if err := access.CheckUserName(name); err != nil {
		return fmt.Errorf("%w %v", kerr.UnacceptableCredential, err)
	}
	if change.refusal != nil {
		return change.refusal
	}
	action, detail := change.describe(c.gateway.catalog.View().Users[name])
	end := c.announce(btrlog.GatewayEvent{Action: action, User: name, Detail: detail})
	checked := false // the edit may run again, and find its own deletions
	err := c.gateway.catalog.EditUser(c.ctx, name, func(l *access.Login) error {
		for m, v := range change.passwords {
			if _, has := l.Passwords[m]; v == nil && !has && !checked {
				return kerr.ResourceNotFound
			}
			delete(l.Passwords, m)
			if v != nil {
				l.Passwords[m] = *v
			}
		}
		checked = true
		return nil
	})
	if end(err) == nil {
		c.gateway.cfg.Logger.Warn("a user's passwords were changed", "user", name, "by", c.user.Subject)
	}
	return err
}
