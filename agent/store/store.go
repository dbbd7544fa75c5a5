// Package store reads and writes the cluster's objects and enforces the rules that apply to every
// client: admission, address allocation and cascading deletion. It is independent of any protocol.
// Each API translates its requests into calls of Store methods, and translates the returned errors
// into its own error format. The caller authorizes the request and routes writes to the leader. The
// store checks the permissions that depend on the objects, through Writer.Can.
package store

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/crd/conversion"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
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
	Format func() uint32 // newest writable format (see object.Format); nil means no limit
	Ranges networking.Ranges
	Now    func() time.Time
	UID    func() string
	Call   conversion.Caller // calls conversion webhooks; may be nil
}

// A Store implements the operations on objects. Writes succeed only on the leader.
type Store struct {
	cfg         Config
	authorizer  *authz.Authorizer
	definitions *crd.Registry
	serviceIPs  serviceIPs
	eventRates  eventRates
	quotaMu     sync.Mutex // serializes writes that increase quota usage
	capacity    capacity
	// definitionTurn serializes writes of CustomResourceDefinitions, so that two cannot claim one name.
	definitionTurn chan struct{}
}

// New returns a Store.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, capacity: capacity{limit: maxState}, definitionTurn: make(chan struct{}, 1)}
	s.authorizer = authz.New(s.state)
	s.definitions = crd.NewRegistry(s.state)
	return s
}

// A Writer identifies the author of a change.
type Writer struct {
	Name string // recorded in managedFields
	// Can returns an error unless the writer may perform an action. It is nil for the cluster itself.
	Can func(authz.Attributes) error
	// Kubernetes is set for clients of the Kubernetes API. Their workloads get Kubernetes' behavior
	// where skein's default differs.
	Kubernetes bool
	Account    bool // the writer is a ServiceAccount, as operators are
	// Webhooks, if not nil, admits the changes of Apply, Update and Remove on behalf of User.
	Webhooks *webhook.Admitter
	User     user.Info
	// Audit, if not nil, receives the violation of an object's Pod Security audit level. It is
	// called each time the change is planned.
	Audit func(key state.Key, violation string)

	restoring bool // set during a restore, where an object may predate the LimitRanges of its namespace
}

// A Result is the outcome of a request for one object.
type Result struct {
	Key        state.Key
	UID        string // set for deletions
	Action     string // a manifest action such as manifest.Created, or one of the constants below
	Version    uint64
	Generation int64
	Settles    bool     // the change takes effect asynchronously
	Diff       string   // set only if a diff was requested
	Conflicts  []string // fields that other writers have set and that would be overwritten; set only with a diff
	Warnings   []string // effects that the user may not intend
	// Object is the result of an Update or Write, including a dry run. Secret values are
	// unencrypted.
	Object object.Object
	Gone   bool // the row was removed, and Object is its last state
}

// Values of Result.Action, in addition to those in package manifest.
const (
	Follows = "follows" // the object uses a ConfigMap or Secret that changed
	Pruned  = "pruned"  // the object is no longer in any manifest
	Deleted = "deleted"
)

// maxCommitAttempts limits the attempts of a read-modify-write.
const maxCommitAttempts = 10

// Commit calls plan and commits the transaction that plan returns. After a conflict, it calls plan
// again and retries.
func (s *Store) Commit(ctx context.Context, plan func() (*logv1.Txn, error)) (uint64, error) {
	if !s.cfg.Log.IsLeader() {
		return 0, consensus.ErrNotLeader
	}
	locked, replanned := false, false
	for range maxCommitAttempts {
		txn, err := plan()
		if err != nil {
			return 0, err
		}
		if err := s.markUsedNamespaces(txn); err != nil {
			return 0, err
		}
		namespaces, open := s.guardNamespaces(txn.GetOps())
		if !open && !replanned { // a namespace may have been deleted after plan checked it
			replanned = true
			continue
		}
		definitions, err := s.guardDefinitions(txn.GetOps())
		if err != nil {
			return 0, err
		}
		guards, err := CheckCounts(s.state(), txn.GetOps())
		if err != nil {
			return 0, err
		}
		if len(guards) > 0 && !locked { // serialize these writes, because each one updates the quota and they would conflict
			s.quotaMu.Lock()
			defer s.quotaMu.Unlock()
			locked = true
			continue
		}
		txn.Ops = slices.Concat(txn.GetOps(), guards, namespaces, definitions)
		if len(txn.GetOps()) == 0 {
			return s.state().Index(), nil
		}
		index, err := s.cfg.Log.Commit(ctx, txn)
		var conflict *state.ConflictError
		if !errors.As(err, &conflict) {
			return index, err
		}
	}
	return 0, errorf(Conflict, "try again", "too many concurrent changes to these objects; nothing was changed")
}

func (s *Store) state() *state.Store { return s.cfg.Log.Store() }

func settles(kind string) bool {
	k, _ := object.KindNamed(kind)
	return k.Awaits == object.Yes
}
