package backend

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Role is a level of access. Each role includes the ones before it.
type Role int

// Roles. Metrics can only read metrics and is meant for scrapers. View can read everything except
// Secrets. Edit can change workloads. Admin can manage access and nodes.
const (
	RoleNone Role = iota
	RoleMetrics
	RoleView
	RoleEdit
	RoleAdmin
)

func ParseRole(name string) Role {
	return map[string]Role{"metrics": RoleMetrics, "view": RoleView, "edit": RoleEdit, "admin": RoleAdmin}[name]
}

func (r Role) String() string {
	return [...]string{"none", "metrics", "view", "edit", "admin"}[r]
}

// Caller identifies the client that made a call.
type Caller struct {
	Name        string
	Description string // the token's description; may be empty
	Role        Role
	Local       bool // connected through the local socket of the receiving node
	Unverified  bool // this agent cannot verify the token, but another may

	Token *identity.Token // the token verified by this agent, if any
}

type callerKey struct{}

// CallerFrom returns the caller that WithCaller stored in ctx.
func CallerFrom(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// RequireRole returns an error unless the caller has at least the given role.
func RequireRole(ctx context.Context, role Role) error {
	c := CallerFrom(ctx)
	if c.Role >= role {
		return nil
	}
	if c.Unverified {
		return Errorf(connect.CodeUnavailable, ExitNoLeader, hintNoLeader, "cannot verify your token because the cluster has no leader; nothing was changed")
	}
	hint := "use a token with the " + role.String() + ` role; an administrator can create one with "skein token create --role ` + role.String() + `"`
	if c.Local {
		hint = `run the command on a voter, where root has the admin role, or run "skein ctx add" to use a token`
	}
	return Errorf(connect.CodePermissionDenied, ExitDenied, hint, "permission denied for %s: the %s role is required", c.Name, role)
}

const HintToken = "list your contexts with \"skein ctx ls\"; an administrator can create a token with \"skein " +
	"token create --role view|edit|admin\""

var ErrUnknownToken = errors.New("unknown or revoked token")

// Token returns the stored token with the given ID, and its version.
func (s *Server) Token(id string) (*object.Token, uint64, error) {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindToken, Name: id})
	if !ok {
		return nil, 0, ErrUnknownToken
	}
	t, err := object.Decode[object.Token](row)
	return t, row.Version, err
}

// Headers that an agent sets when it forwards a call.
const (
	HeaderLocal = "Skein-Local-Root" // the caller used the local socket
	HeaderHops  = "Skein-Hops"
)

func (s *Server) IsVoter() bool { return s.NodeIsVoter(s.Cfg.Name) }

func (s *Server) NodeIsVoter(name string) bool {
	members, _, err := s.Cfg.Consensus.Members()
	if err != nil {
		return false
	}
	for _, m := range members {
		if m.Name == name {
			return m.Voter
		}
	}
	return false
}

// Verify checks that the key of a node's certificate matches the fingerprint in its Node object.
//
// The first node of a cluster and nodes that have not caught up have no Node objects yet. However,
// such nodes also hold no data that an unknown peer with a valid certificate could obtain.
func (s *Server) Verify(name string, key crypto.PublicKey) error {
	row, ok := s.Node(name)
	if !ok {
		return errors.New("no such node in the cluster")
	}
	if row.Annotations[object.AnnotationKey] != identity.Fingerprint(key) {
		return errors.New("the key does not match the one that this node enrolled with")
	}
	return nil
}

// CheckToken checks a presented token against the stored one.
func CheckToken(stored *object.Token, presented identity.Token, now time.Time) error {
	if !identity.SecretMatches(presented, stored.Spec.Hash) {
		return ErrUnknownToken
	}
	if exp := stored.Spec.Expires; exp != nil && now.After(exp.Time) {
		return fmt.Errorf("this token expired at %s", exp.Time.UTC().Format(time.RFC3339))
	}
	if stored.Spec.Uses > 0 && stored.Spec.Used >= stored.Spec.Uses {
		return errors.New("this token has reached its usage limit")
	}
	return nil
}

// RequireVoter returns an error unless the calling node is a voter.
func (s *Server) RequireVoter(ctx context.Context) error {
	name := identity.PeerName(ctx)
	if s.NodeIsVoter(name) || s.Cfg.Peers.Votes(name) {
		return nil
	}
	return Errorf(connect.CodePermissionDenied, ExitDenied, "", "node %s is not a voter", name)
}

// WithCaller returns a context that carries c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}
