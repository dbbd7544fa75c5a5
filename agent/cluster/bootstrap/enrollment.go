package bootstrap

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Enrollment establishes a node's identity by resuming its membership, creating a cluster or
// joining one.
type Enrollment struct {
	DataDir   string
	Name      string
	Advertise netip.AddrPort // address at which other nodes reach this one
	Format    uint32         // newest format that this build reads

	Init  bool     // create a cluster, unless a host in Join already has one
	Join  []string // ip:port of nodes of the cluster to join
	Token string   // join token

	// PodCIDR and ServiceCIDR are the ranges of a new cluster. If they are set, an existing cluster
	// must have the same ones.
	PodCIDR, ServiceCIDR netip.Prefix
	Pool                 []string // addresses of a new cluster's AddressPool
	// Overlaps describes the host's networks that overlap the ranges. If it is nil, overlaps are
	// allowed.
	Overlaps func(networking.Ranges) ([]string, error)

	Dial   identity.DialFunc
	Now    func() time.Time
	Logger *slog.Logger
}

// IdentityDir returns the directory in dataDir that holds the node's identity.
func IdentityDir(dataDir string) string { return filepath.Join(dataDir, "identity") }

// Joined reports whether the node in dataDir already belongs to a cluster, in which case it needs
// no flags to resume.
func Joined(dataDir string) bool {
	_, err := identity.Load(IdentityDir(dataDir))
	return err == nil
}

// Check validates the configuration without changing anything.
func (e *Enrollment) Check() error {
	if err := CheckFormat(e.DataDir, e.Format); err != nil {
		return err
	}
	id, err := identity.Load(IdentityDir(e.DataDir))
	switch {
	case err == nil && len(id.SealingKey()) == 0 && hasVoted(e.DataDir):
		return lostIdentityError("the key that decrypts Secrets is missing from " + IdentityDir(e.DataDir))
	case err == nil:
		_, err := e.checkMember(id.Settings())
		return err
	case errors.Is(err, identity.ErrDamaged):
		return lostIdentityError(err.Error())
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case hasRun(e.DataDir):
		return lostIdentityError(fmt.Sprintf("%s belongs to a cluster, but the identity in %s is missing", e.DataDir, IdentityDir(e.DataDir)))
	case !e.Init && len(e.Join) == 0:
		return &UsageError{
			Text: "this host is not in a cluster yet; create one or join one",
			Hint: `use "skeind run --init" on the first node and "skeind run --join ADDRESS --token TOKEN" on the others`,
		}
	case e.Init && len(e.Join) > 0: // the node may join a cluster with other ranges
		_, err := e.newRanges()
		return err
	case e.Init:
		_, err := e.checkNewRanges()
		return err
	case e.Token == "":
		return &UsageError{Text: "a token is required to join a cluster", Hint: hintToken}
	}
	return checkToken(e.Token, time.Now())
}

// Identity loads the node's identity, or obtains one by creating or joining a cluster. If e.Init is
// set but a cluster already exists, Identity sets e.Join to the addresses that responded.
func (e *Enrollment) Identity(ctx context.Context) (*identity.Identity, error) {
	if err := e.Check(); err != nil {
		return nil, err
	}
	id, err := identity.Load(IdentityDir(e.DataDir))
	switch {
	case err == nil:
		repair(e.DataDir, id, e.Logger)
		return id, nil
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read this node's identity: %w", err)
	case e.Init:
		return e.initialize(ctx)
	default:
		return e.join(ctx)
	}
}

// create generates the identity of a new cluster's first node. The sealed CA key is stored in a
// file until [Seed.Write] commits it to the Raft log.
func (e *Enrollment) create() (*identity.Identity, error) {
	ranges, err := e.checkNewRanges()
	if err != nil {
		return nil, err
	}
	dir := IdentityDir(e.DataDir)
	now := e.Now()
	key, err := identity.EnsureKey(dir, rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("create node key: %w", err)
	}
	ca, err := identity.NewAuthority(uuid.NewString(), settingsFor(ranges), now, rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("create cluster CA: %w", err)
	}
	cert, err := ca.Sign(key.Public(), e.Name, now)
	if err != nil {
		return nil, fmt.Errorf("sign this node's certificate: %w", err)
	}
	sealing := make([]byte, identity.SealingKeySize)
	gossip := make([]byte, 32)
	_, _ = rand.Read(sealing) // never fails
	_, _ = rand.Read(gossip)  // never fails
	private, err := ca.MarshalKey()
	if err != nil {
		return nil, fmt.Errorf("encode the cluster's CA: %w", err)
	}
	sealed, err := identity.Seal(sealing, private, identity.SealAuthority, rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("seal the cluster's CA: %w", err)
	}
	if err := atomicfile.Write(seedFile(e.DataDir), sealed); err != nil {
		return nil, fmt.Errorf("save the cluster's CA: %w", err)
	}
	return identity.Create(dir, identity.Material{
		Name: e.Name, ClusterID: ca.ClusterID(), Key: key, Certificate: cert, CA: ca.Certificate(),
		GossipKeys: [][]byte{gossip}, SealingKey: sealing,
	})
}
