package bootstrap

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func seedFile(dataDir string) string { return filepath.Join(dataDir, "authority.sealed") }

// Unseeded reports whether the node in dataDir has created a cluster but has not yet committed the
// CA to the Raft log.
func Unseeded(dataDir string) bool {
	_, err := os.Stat(seedFile(dataDir))
	return err == nil
}

// Seed describes the initial objects of a new cluster.
type Seed struct {
	DataDir  string
	Identity *identity.Identity
	Format   uint32 // newest format that this build reads and writes
	Raft     *consensus.Node
	// Node builds the first Node object.
	Node func(uid string, now time.Time) *corev1.Node
	// Pool lists the addresses of the default AddressPool. If it is empty, no pool is created.
	Pool []string
	// OnCreated is called once, after the initial objects are committed.
	OnCreated func(context.Context)
	Now       func() time.Time
}

// Write commits the initial objects of a new cluster. It runs at the start of every leader term,
// and does nothing once it has succeeded.
func (s *Seed) Write(ctx context.Context, _ uint64) error {
	if !Unseeded(s.DataDir) {
		return nil
	}
	created, err := s.write(ctx)
	if err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // leadership was lost; the next term retries
		}
		return err
	}
	if created {
		s.OnCreated(ctx)
	}
	return os.Remove(seedFile(s.DataDir))
}

// write commits the initial objects that do not exist yet.
func (s *Seed) write(ctx context.Context) (created bool, err error) {
	sealed, err := os.ReadFile(seedFile(s.DataDir))
	if err != nil {
		return false, fmt.Errorf("read the cluster's CA: %w", err)
	}
	now := metav1.Time{Time: s.Now().Truncate(time.Second)}
	meta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Name: name, UID: types.UID(uuid.NewString()), CreationTimestamp: now}
	}
	ringMeta := meta(object.KeyringName) // no node of a new cluster runs an older build
	format := strconv.FormatUint(uint64(s.Format), 10)
	ringMeta.Annotations = map[string]string{FormatAnnotation: format, initialFormatAnnotation: format}
	objects := []object.Object{
		&object.Authority{ObjectMeta: meta(object.AuthorityName), Spec: object.AuthoritySpec{Certificate: s.Identity.CA(), SealedKey: sealed}},
		&object.Keyring{ObjectMeta: ringMeta, Spec: object.KeyringSpec{Keys: []object.SealKey{{Key: s.Identity.GossipKeys()[0], Created: now}}}},
		&corev1.Namespace{ObjectMeta: meta(object.DefaultNamespace), Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive}},
		s.Node(uuid.NewString(), now.Time),
	}
	if len(s.Pool) > 0 {
		objects = append(objects, &object.AddressPool{ObjectMeta: meta("default"), Spec: networking.AddressPoolSpec{Addresses: s.Pool}})
	}
	txn := &logv1.Txn{}
	for _, obj := range objects {
		if _, exists := s.Raft.Store().Get(object.KeyOf(obj)); exists {
			continue
		}
		op, err := object.Put(obj, 0)
		if err != nil {
			return false, err
		}
		txn.Ops = append(txn.Ops, op)
	}
	if len(txn.Ops) == 0 {
		return false, nil
	}
	if _, err := s.Raft.Commit(ctx, txn); err != nil {
		return false, fmt.Errorf("write initial objects: %w", err)
	}
	return true, nil
}
