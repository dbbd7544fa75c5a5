package backend

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Role is the role of a user token. Each role includes the ones before it. See authz.RoleGroup.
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

// User returns the user with the given name and this role, which applies to one namespace unless
// namespace is empty.
func (r Role) User(name, namespace string) authz.User {
	return authz.User{Name: name, Groups: []string{authz.RoleGroup(r.String(), namespace), authz.GroupAuthenticated}}
}

// Caller identifies the client that made a call.
type Caller struct {
	User         authz.User // determines the caller's permissions
	Name         string     // the name in messages
	Description  string     // the token's description; may be empty
	Impersonator string     // the authenticated user, if it acts as User

	// Role and Namespace describe a user token, for messages. Role is RoleNone for other callers.
	Role      Role
	Namespace string

	Local      bool // connected through the local socket of the receiving node
	Unverified bool // this agent cannot verify the token, but another may

	// Valid returns an error once the caller's credential is no longer valid. It may be nil. A long
	// call checks it at Expires, if that is set, and when a row that matches DependsOn changes.
	Valid     func() error
	Expires   time.Time
	DependsOn []state.Selector
}

// RootCaller returns the caller for root on the local socket of a node.
func RootCaller(node string, role Role) Caller {
	return Caller{User: role.User("root@"+node, ""), Name: "root@" + node, Role: role, Local: true}
}

// TokenCaller returns the caller that a user token identifies. It does not check the token.
func TokenCaller(t *object.Token) Caller {
	role := ParseRole(t.Spec.Role)
	user := role.User("skein:token:"+t.Name, t.Spec.Namespace)
	user.UID = string(t.UID)
	return Caller{User: user, Name: "token " + t.Name, Description: t.Spec.Description, Role: role, Namespace: t.Spec.Namespace}
}

type callerKey struct{}

// CallerFrom returns the caller that WithCaller stored in ctx.
func CallerFrom(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// ShutsDownOwnNode reports whether the caller is root on a node and drains that node for a shutdown,
// which needs no permission.
func (c Caller) ShutsDownOwnNode(req *skeinv1.DrainRequest) bool {
	self, isRoot := strings.CutPrefix(c.Name, "root@")
	return c.Local && c.Impersonator == "" && isRoot && req.GetShutdown() && (req.GetNode() == "" || req.GetNode() == self)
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

// WithCaller returns the context for a request of c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(context.WithValue(ctx, violationsKey{}, new(violations)), callerKey{}, c)
}
