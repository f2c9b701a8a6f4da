package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// Rights says what a user may do, as the flags of 'btrlog token issue' do.
type Rights struct {
	Tenant string `json:"tenant,omitempty"`
	Prefix string `json:"prefix,omitempty"`
	Ops    string `json:"ops,omitempty"` // such as "read,append"; empty for a user without rights
	Class  string `json:"class,omitempty"`
}

func (r Rights) grant() (_ *tenancy.Grant, err error) {
	g := &tenancy.Grant{Tenant: r.Tenant, Prefix: r.Prefix, Class: r.Class}
	if g.Ops, err = tenancy.ParseOps(r.Ops); err == nil {
		err = g.Check()
	}
	if g.Ops&tenancy.Mirror != 0 {
		err = errors.New("a Kafka user cannot have the operation mirror, because the nodes accept no password")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", btrlog.ErrInvalid, err)
	}
	return g, nil
}

// User describes a user who logs in by SCRAM.
type User struct {
	Name string `json:"name"`
	Rights
	Mechanisms []string `json:"mechanisms"`
	// PasswordSet is the last time that a password was set.
	PasswordSet time.Time `json:"password_set"`
	// Restricted means that the user has or has had ACLs, and so may do only what those allow.
	Restricted bool `json:"restricted,omitempty"`
}

// Users manages the users of a cluster of gateways, whether or not those run. Running gateways
// apply each change at once, also to open connections. The client needs the right to append to the
// gateways' catalog, and their keys if they have any.
type Users struct {
	Client *btrlog.Client
	Name   string       // as in [Config]
	Logger *slog.Logger // may be nil
	// Force lets Grant go on where it would fail with [ErrOpenTransactions].
	Force bool
}

func (u Users) read(ctx context.Context) (*catalog.Catalog, error) {
	c := &catalog.Catalog{
		Client: u.Client.As(btrlog.Mark{Kind: catalog.Kind}),
		Name:   cmp.Or(u.Name, defaultName),
		Logger: cmp.Or(u.Logger, slog.Default()),
	}
	err := c.Read(ctx)
	if errors.Is(err, btrlog.ErrNotFound) {
		return nil, fmt.Errorf("no gateway with the name %q has run in this cluster: %w", c.Name, err)
	}
	return c, err
}

// List returns all users, sorted by name. One without mechanisms is known only by its ACLs.
func (u Users) List(ctx context.Context) (all []User, _ error) {
	c, err := u.read(ctx)
	if err != nil {
		return nil, err
	}
	v := c.View()
	names := slices.Collect(maps.Keys(v.Users))
	for name := range v.Restrictions {
		if v.Users[name] == nil && name != access.Anything {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		all = append(all, userOf(v, name))
	}
	return all, nil
}

func userOf(v *catalog.View, name string) User {
	l := v.Users[name].Clone()
	user := User{Name: name, Restricted: v.Restrictions[name] != nil}
	if g := l.Grant; g != nil {
		user.Rights = Rights{Tenant: g.Tenant, Prefix: g.Prefix, Ops: g.Ops.String(), Class: g.Class}
	}
	for _, m := range slices.Sorted(maps.Keys(l.Passwords)) {
		user.Mechanisms = append(user.Mechanisms, string(m))
		if set := l.Passwords[m].Set; set.After(user.PasswordSet) {
			user.PasswordSet = set
		}
	}
	return user
}

// ErrNoUser and ErrUserExists say why [Users] has changed nothing.
var (
	ErrNoUser     = errors.New("there is no such user")
	ErrUserExists = errors.New("the user exists already")
)

// userEdit is one change of a user.
type userEdit struct {
	name           string
	action, detail string // for the audit log
	apply          func(*access.Login)
}

// admits returns an error unless the user exists, or is to be added and does not.
func (e userEdit) admits(l *access.Login) error {
	switch found, adds := len(l.Passwords) > 0, e.action == actionAddUser; {
	case !found && !adds:
		return fmt.Errorf("%s: %w", e.name, ErrNoUser)
	case found && adds:
		return fmt.Errorf("%s: %w", e.name, ErrUserExists)
	}
	return nil
}

// check finds all reasons for a refusal before the catalog is taken from its writer.
func (u Users) check(ctx context.Context, e userEdit) (*catalog.Catalog, error) {
	if err := access.CheckUserName(e.name); err != nil {
		return nil, fmt.Errorf("%w: %w", btrlog.ErrInvalid, err)
	}
	c, err := u.read(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.CheckWritable(ctx); err != nil {
		return nil, err
	}
	return c, e.admits(c.View().Users[e.name].Clone())
}

func (u Users) edit(ctx context.Context, e userEdit) error {
	c, err := u.check(ctx, e)
	if err != nil {
		return err
	}
	return e.commit(ctx, c)
}

// commit takes the catalog that check has returned.
func (e userEdit) commit(ctx context.Context, c *catalog.Catalog) error {
	checked := false // the edit may run again, and find its own change
	apply := func(l *access.Login) error {
		if err := e.admits(l); err != nil && !checked {
			return err
		}
		checked = true
		e.apply(l)
		return nil
	}
	event := btrlog.GatewayEvent{Action: e.action, User: e.name, Detail: e.detail}
	return changeCatalog(ctx, c, event, func(ctx context.Context) error { return c.EditUser(ctx, e.name, apply) })
}

// changeCatalog makes one change of a catalog that was only read, and records it in the audit log.
func changeCatalog(
	ctx context.Context, c *catalog.Catalog, e btrlog.GatewayEvent, change func(context.Context) error,
) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() { stop(c.Follow(ctx)) }()
	defer c.Close(ctx)
	end := announce(ctx, c, e)
	return end(change(ctx))
}

// rightsText describes a grant, in which topics and groups stand for logs.
func rightsText(g *tenancy.Grant) string {
	text := strings.Replace(g.String(), " logs", " topics and groups", 1)
	if g.Class != "" {
		return text + ", class " + g.Class
	}
	return text
}

func verifiersOf(password string) (map[access.Mechanism]access.Verifier, error) {
	if password == "" {
		return nil, fmt.Errorf("%w: the password is empty", btrlog.ErrInvalid)
	}
	all := map[access.Mechanism]access.Verifier{}
	for _, m := range access.Mechanisms {
		v, err := m.FromPassword(password)
		if err != nil {
			return nil, err
		}
		all[m] = v
	}
	return all, nil
}

// Add creates a user with a password for both mechanisms.
func (u Users) Add(ctx context.Context, name, password string, r Rights) error {
	grant, err := r.grant()
	if err != nil {
		return err
	}
	passwords, err := verifiersOf(password)
	if err != nil {
		return err
	}
	return u.edit(ctx, userEdit{name: name, action: actionAddUser, detail: rightsText(grant),
		apply: func(l *access.Login) { *l = access.Login{Grant: grant, Passwords: passwords} }})
}

// SetPassword replaces a user's passwords.
func (u Users) SetPassword(ctx context.Context, name, password string) error {
	passwords, err := verifiersOf(password)
	if err != nil {
		return err
	}
	return u.edit(ctx, userEdit{name: name, action: actionChangeUser, detail: "new password",
		apply: func(l *access.Login) { l.Passwords = passwords }})
}

// Grant replaces a user's rights.
func (u Users) Grant(ctx context.Context, name string, r Rights) error {
	grant, err := r.grant()
	if err != nil {
		return err
	}
	e := userEdit{name: name, action: actionChangeUser, detail: rightsText(grant),
		apply: func(l *access.Login) { l.Grant = grant }}
	c, err := u.check(ctx, e)
	if err != nil {
		return err
	}

	if !u.Force {
		if err := refuseOrphans(ctx, c, c.View().Users[name].Clone().Grant, grant); err != nil {
			return err
		}
	}
	return e.commit(ctx, c)
}

func deletionOf(name string) userEdit {
	return userEdit{name: name, action: actionDeleteUser, apply: func(l *access.Login) { l.Passwords = nil }}
}

// Delete removes a user.
func (u Users) Delete(ctx context.Context, name string) error { return u.edit(ctx, deletionOf(name)) }

// CheckDelete makes the checks of [Users.Delete], and returns the user who would go. It changes
// nothing.
func (u Users) CheckDelete(ctx context.Context, name string) (User, error) {
	c, err := u.check(ctx, deletionOf(name))
	if err != nil {
		return User{}, err
	}
	return userOf(c.View(), name), nil
}

// ErrUnrestricted means that there are no ACLs to reset.
var ErrUnrestricted = errors.New("no ACL has restricted this user")

// ResetACLs deletes a user's ACLs, and gives it all rights of its login back. The name may also be
// the subject of a certificate or a token. It returns descriptions of the ACLs. With dryRun, it
// makes the same checks and changes nothing.
func (u Users) ResetACLs(ctx context.Context, name string, dryRun bool) (deleted []string, _ error) {
	c, err := u.read(ctx)
	if err != nil {
		return nil, err
	}
	restriction := c.View().Restrictions[name]
	if restriction == nil {
		return nil, fmt.Errorf("%q: %w", name, ErrUnrestricted)
	}
	for _, a := range restriction.ACLs {
		deleted = append(deleted, a.String())
	}
	if err := c.CheckWritable(ctx); err != nil || dryRun {
		return deleted, err
	}

	event := btrlog.GatewayEvent{Action: actionChangeACLs, User: name, Detail: "reset"}
	return deleted, changeCatalog(ctx, c, event, func(ctx context.Context) error {
		return c.EditACLs(ctx, func(catalog.Restrictions) catalog.Restrictions {
			return catalog.Restrictions{name: nil}
		})
	})
}
