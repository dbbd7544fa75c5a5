package peer

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Join issues a certificate to a node that presents a token. An agent that is not the leader
// forwards the request to the leader.
func (j *JoinHandler) Join(ctx context.Context, req *skeinv1.JoinRequest) (*skeinv1.JoinResponse, error) {
	key, err := x509.ParsePKIXPublicKey(req.GetPublicKey())
	if err != nil {
		return nil, backend.BadRequest("invalid public key: %v", err)
	}
	if connKey := identity.PeerKey(ctx); connKey == nil || identity.Fingerprint(connKey) != identity.Fingerprint(key) {
		return nil, denied("the public key in the request does not match the key of the connection")
	}
	if !j.Cfg.Consensus.IsLeader() {
		leader := j.findLeader(ctx)
		if leader != "" && leader != j.Cfg.Name {
			return j.Cfg.Peers.Client(leader).Enroll(ctx, req)
		}
		if !j.IsVoter() { // a non-voter has no tokens to check against
			return nil, consensus.ErrNotLeader
		}
	}
	return j.Enroll(ctx, req)
}

// findLeader returns the leader, or "" if none is known. An agent that does not take part in Raft
// asks a voter.
func (s *Server) findLeader(ctx context.Context) string {
	if s.IsVoter() || s.Cfg.Consensus.Leader() != "" {
		return s.AwaitLeader(ctx)
	}
	voter := s.AnyVoter()
	if voter == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, backend.LeaderWait)
	defer cancel()
	resp, err := s.Cfg.Peers.Client(voter).Leader(ctx, &skeinv1.LeaderRequest{})
	if err != nil {
		s.Log.Debug("failed to ask voter for the leader", "node", voter, "err", err)
	}
	return resp.GetLeader()
}

// Epoch lets an isolated node find out whether the cluster was recovered without it or has removed
// it. The response contains no secrets, and the epoch is signed.
func (j *JoinHandler) Epoch(ctx context.Context, req *skeinv1.EpochRequest) (*skeinv1.EpochResponse, error) {
	out := &skeinv1.EpochResponse{}
	if j.Cfg.Cluster.Epoch != nil {
		out.Epoch = j.Cfg.Cluster.Epoch()
	}
	switch leader := j.Cfg.Consensus.Leader(); leader {
	case "":
	case j.Cfg.Name:
		if key := identity.PeerKey(ctx); key != nil && req.GetNode() != "" {
			out.Removed = j.Removed(ctx, req.GetNode(), identity.Fingerprint(key))
		}
	default:
		if addr, ok := j.Cfg.Peers.Addr(leader); ok {
			out.Leader = addr.String()
		}
	}
	return out, nil
}

// confirmTimeout limits how long a quorum may take to confirm this node's leadership.
const confirmTimeout = 2 * time.Second

// Removed reports whether the cluster has no node with this name and key. It returns false unless a
// quorum confirms that this node is the leader. A joining node is never reported as removed,
// because its Node is created before the node gets the certificate that this call requires.
func (j *JoinHandler) Removed(ctx context.Context, name, fingerprint string) bool {
	if j.attest(name, fingerprint) == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	return j.Cfg.Consensus.Confirm(ctx) == nil && j.attest(name, fingerprint) != nil
}

// Enroll handles a Join forwarded by the agent that the new node contacted.
func (p *peerHandler) Enroll(ctx context.Context, req *skeinv1.JoinRequest) (*skeinv1.JoinResponse, error) {
	return p.Server.Enroll(ctx, req)
}

func (s *Server) Enroll(ctx context.Context, req *skeinv1.JoinRequest) (*skeinv1.JoinResponse, error) {
	key, err := x509.ParsePKIXPublicKey(req.GetPublicKey())
	if err != nil {
		return nil, backend.BadRequest("invalid public key: %v", err)
	}
	if err := object.ValidName(req.GetName()); err != nil {
		return nil, backend.BadRequest("node name %q: %v", req.GetName(), err)
	}
	advertise, err := netip.ParseAddrPort(req.GetAdvertise())
	if err != nil {
		return nil, backend.BadRequest("invalid address %q: %v", req.GetAdvertise(), err)
	}
	if req.GetToken() != "" {
		format, _ := strconv.ParseUint(req.GetFormatVersion(), 10, 32) // 0 for a build that sends none
		if err := compat.Check(compat.Node, "this node", uint32(format)); err != nil {
			return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "install the cluster's version of skein on it", "%v", err)
		}
	}
	if req.GetToken() == "" {
		err = s.attest(req.GetName(), identity.Fingerprint(key))
	} else {
		err = s.admit(ctx, req.GetToken(), req.GetName(), identity.Fingerprint(key), advertise)
	}
	if err != nil {
		return nil, err
	}
	cert, err := s.Sign(ctx, req.GetName(), req.GetPublicKey())
	if err != nil {
		return nil, err
	}
	s.Log.Info("node joined", "node", req.GetName(), "addr", advertise)
	return &skeinv1.JoinResponse{
		Certificate: cert,
		Ca:          s.Cfg.Cluster.CA,
		ClusterId:   s.Cfg.Cluster.ID,
		GossipKeys:  s.Cfg.Cluster.GossipKeys(),
		Peers:       s.peers(),
	}, nil
}

// admit enrolls a node that presents a token.
func (s *Server) admit(ctx context.Context, text, name, fingerprint string, addr netip.AddrPort) error {
	token, err := identity.ParseToken(text)
	if err != nil {
		return denied("%v", err)
	}
	err = s.enrollInTurn(ctx, token, name, fingerprint, addr)
	if !backend.HasCode(err, connect.CodePermissionDenied) && !backend.HasCode(err, connect.CodeAlreadyExists) {
		return err
	}
	if s.attest(name, fingerprint) == nil {
		return nil // an earlier attempt used up the token, and its response was lost
	}
	// A rejection stops the joining agent permanently, so confirm that the store is not stale.
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if confirmErr := s.Cfg.Consensus.Confirm(ctx); confirmErr != nil {
		return confirmErr
	}
	return err
}

// enrollInTurn commits one join at a time, at the pace that the leader can sustain. Each join
// updates its token, so all but one of n concurrent joins would conflict and retry, and together
// they would write about n²/2 entries to the log.
func (s *Server) enrollInTurn(ctx context.Context, token identity.Token, name, fingerprint string, addr netip.AddrPort) error {
	return s.joins.admit(ctx, name, func() error {
		if !s.Cfg.Consensus.IsLeader() {
			return consensus.ErrNotLeader
		}
		var err error
		for range maxJoinConflicts {
			err = s.enrollWithToken(ctx, token, name, fingerprint, addr)
			var conflict *state.ConflictError
			if !errors.As(err, &conflict) {
				break
			}
		}
		return err
	})
}

// JoinThrottles returns a throttle if nodes are waiting to join, and otherwise nil.
func (s *Server) JoinThrottles() []backend.Throttle { return s.joins.throttles() }

// attest returns an error unless a node with this name and key is enrolled. Admitting a node by its
// key alone lets it rejoin after being off for longer than its certificate's lifetime.
func (s *Server) attest(name, fingerprint string) error {
	node, known := s.Node(name)
	if !known || node.Annotations[object.AnnotationKey] != fingerprint {
		return denied("the cluster has no node %q with this key", name)
	}
	return nil
}

func denied(format string, args ...any) error {
	return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, `create a new token on a voter with "skein token create"`, format, args...)
}

// enrollWithToken checks the token. It then enrolls the key and counts the use of the token in one
// transaction. A repeated request with the same key succeeds.
func (s *Server) enrollWithToken(ctx context.Context, token identity.Token, name, fingerprint string, addr netip.AddrPort) error {
	stored, version, err := s.Token(token.ID)
	if err != nil {
		return denied("%v", err)
	}
	if err := backend.CheckToken(stored, token, s.Cfg.Now()); err != nil {
		return denied("%v", err)
	}
	if stored.Spec.Role != "" {
		return denied("this is a client token, not a join token")
	}
	txn := &logv1.Txn{}
	node, known := s.Node(name)
	switch {
	case known && node.Annotations[object.AnnotationKey] != fingerprint:
		return backend.Errorf(connect.CodeAlreadyExists, backend.ExitFailed, `choose another --name, or remove the old node with "skein node rm `+name+"\"",
			"a node named %q with a different key is already in the cluster", name)
	case known:
		expect := object.Version(node)
		node.Annotations[object.AnnotationAdvertise] = addr.String()
		op, err := object.Put(node, expect)
		if err != nil {
			return err
		}
		txn.Ops = append(txn.Ops, op)
	case s.podRangeFull():
		return backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, `remove a node with "skein node rm", or create a cluster with a larger --pod-cidr`,
			"the Pod range %s has no addresses left for another node", s.Cfg.Cluster.Ranges.Pods())
	default:
		op, err := object.Put(NewNode(name, fingerprint, addr, s.Cfg.UID(), s.Cfg.Now()), 0)
		if err != nil {
			return err
		}
		txn.Ops = append(txn.Ops, op)
		stored.Spec.Used++
	}
	use, err := useToken(stored, version, !known)
	if err != nil {
		return err
	}
	txn.Ops = append(txn.Ops, use)
	if _, err = s.Cfg.Consensus.Commit(ctx, txn); err != nil {
		return fmt.Errorf("enroll node %s: %w", name, err)
	}
	return nil
}

// podRangeFull reports whether every Pod address block is assigned to a node, or is needed by a
// node that has none yet. The caller must have the turn to join.
func (s *Server) podRangeFull() bool {
	free := int(s.Cfg.Cluster.Ranges.Blocks())
	for _, node := range s.summaries.read(s.Cfg.Consensus.Store()) {
		free -= node.blocks
	}
	return free <= 0
}

// maxJoinConflicts limits the attempts to commit a join while its Node or token is being changed.
const maxJoinConflicts = 5

// useToken returns the operation on the token for the join transaction. The operation makes the
// join fail if the token was revoked or used up in the meantime.
func useToken(stored *object.Token, version uint64, counted bool) (*logv1.Op, error) {
	if !counted {
		return object.Check(object.KeyOf(stored), version), nil
	}
	return object.Put(stored, version)
}

// NewNode returns the Node for a node that has just joined. The Node is not ready until its agent
// reports.
func NewNode(name, fingerprint string, addr netip.AddrPort, uid string, now time.Time) *corev1.Node {
	at := metav1.Time{Time: now.Truncate(time.Second)}
	return &corev1.Node{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: object.KindNode},
		ObjectMeta: metav1.ObjectMeta{
			Name: name, UID: types.UID(uid), CreationTimestamp: at,
			Labels: map[string]string{corev1.LabelHostname: name},
			Annotations: map[string]string{
				object.AnnotationKey:       fingerprint,
				object.AnnotationAdvertise: addr.String(),
			},
		},
		Status: corev1.NodeStatus{
			Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: addr.Addr().String()}},
			Conditions: []corev1.NodeCondition{{
				Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: core.ReasonJoining,
				Message: "its agent has not reported yet", LastTransitionTime: at,
			}},
		},
	}
}

// peers returns the voters and their addresses.
func (s *Server) peers() []*skeinv1.Peer {
	members, _, err := s.Cfg.Consensus.Members()
	if err != nil {
		return nil
	}
	var out []*skeinv1.Peer
	for _, m := range members {
		addr, ok := s.Cfg.Peers.Addr(m.Name)
		if m.Name == s.Cfg.Name {
			addr = s.Cfg.Cluster.Advertise()
			ok = true
		}
		if ok && m.Voter {
			out = append(out, &skeinv1.Peer{Name: m.Name, Addr: addr.String()})
		}
	}
	return out
}
