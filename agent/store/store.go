// Package store reads and writes the cluster's objects and enforces the rules that apply to every
// client: admission, address allocation and cascading deletion. It is independent of any protocol.
// Each API translates its requests into calls of Store methods, and translates the returned errors
// into its own error format. The caller authorizes the request and routes writes to the leader. The
// store checks the permissions that depend on the objects, through Writer.Can.
//
// All writes share one path, the method run in change.go. The rules are in the packages under
// internal, one for each topic. pipeline.go and warnings.go list the order in which they apply, and
// parts.go connects them.
package store

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Log provides the replicated state and commits changes to it.
type Log interface {
	Store() *state.Store
	Commit(ctx context.Context, txn *logv1.Txn) (uint64, error)
	IsLeader() bool
}

// Config holds the dependencies of a Store.
type Config struct {
	Log    Log
	Sealer object.Sealer // encrypts Secrets; if nil, Secrets are unavailable
	Format func() uint32 // newest writable format; nil means no limit
	Ranges networking.Ranges
	Now    func() time.Time
	UID    func() string
	// Generation returns how often the cluster was recovered. nil means never.
	Generation func() uint64
	// UnknownVolumes lists the volumes on the nodes' disks that have no PersistentVolume. It may be nil.
	UnknownVolumes func() []*skeinv1.UnknownVolume
	// Webhooks returns the caller of admission and conversion webhooks. It is nil in a Store that
	// serves no users.
	Webhooks func() *webhook.Admitter
	// Resize calls commit, which stores the resize of a Pod and returns its log index, while no Pod
	// is being placed. It may be nil if no scheduler runs.
	Resize func(ctx context.Context, commit func() (uint64, error)) error
}

// A Store implements the operations on objects. Writes succeed only on the leader.
type Store struct {
	cfg         Config
	authorizer  *authz.Authorizer
	definitions *crd.Registry

	parts
	phases  phases
	warners []warner

	eventRates eventRates
	capacity   capacity
	// allocation is a lock. A request holds it from the time it reads which addresses, ports, names
	// of kinds or shares of a quota are free until it has committed. A leader that loses leadership
	// in between cannot commit.
	allocation chan struct{}
}

// New returns a Store.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, capacity: capacity{limit: maxState}, allocation: make(chan struct{}, 1)}
	s.authorizer = authz.New(s.state)
	s.definitions = crd.NewRegistry(s.state)
	s.connect()
	return s
}

func (s *Store) state() *state.Store { return s.cfg.Log.Store() }

func settles(kind string) bool {
	k, _ := object.KindNamed(kind)
	return k.Awaits == object.Yes
}

// Definitions returns the registry of custom kinds.
func (s *Store) Definitions() *crd.Registry { return s.definitions }

// DefaultNamespace is the namespace that always exists.
const DefaultNamespace = "default"

// Authorizer returns an authorizer for the store's roles and bindings.
func (s *Store) Authorizer() *authz.Authorizer { return s.authorizer }
