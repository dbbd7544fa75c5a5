package peer

import (
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Follow streams the objects that a node needs. On the leader, it also records when the stream
// opens and closes, because an open stream indicates that the node's agent is up.
func (p *peerHandler) Follow(ctx context.Context, req *skeinv1.FollowRequest, stream skeinv1connect.PeerServiceFollowServerStream) error {
	if !p.IsVoter() || !p.Cfg.Consensus.CaughtUp() {
		return backend.ErrNotLeader // missing rows would look like deletions
	}
	name := identity.PeerName(ctx)
	var sels []state.Selector
	for _, sel := range req.GetSelectors() {
		if err := MayFollow(name, sel); err != nil {
			return err
		}
		sels = append(sels, state.Selector{
			Kind: sel.GetKind(), Namespace: sel.GetNamespace(), Index: sel.GetIndex(),
			Late: sel.GetKind() == object.KindNode || sel.GetKind() == object.KindImage,
		})
	}
	ctx, cancel := p.UntilLeaderChange(ctx)
	defer cancel()
	if p.Cfg.Consensus.IsLeader() {
		p.Cfg.Duties.StreamOpened(name)
		defer p.Cfg.Duties.StreamClosed(name)
	}
	for batch, err := range p.Cfg.Consensus.Store().FollowLate(ctx, req.GetSince(), req.GetEpoch(), sels, p.late.forStream()) {
		if err != nil {
			return err
		}
		if err := stream.Send(followResponse(batch)); err != nil {
			return err
		}
	}
	return nil
}

// MayFollow returns an error unless sel selects a kind that all nodes need, or the node's own Pods
// or volumes.
func MayFollow(node string, sel *skeinv1.Selector) error {
	switch sel.GetKind() {
	case object.KindNode, object.KindImage, object.KindKeyring, object.KindService, object.KindEndpointSlice, object.KindResolvedNetworkPolicy, object.KindAddressPool,
		object.KindRouter, object.KindSite, object.KindTLSCertificate, object.KindGatewayAddress, release.KindClosure,
		object.KindProjectPlacement, listing.KindListing, object.KindDockerProject, object.KindProjectNetwork, object.KindDockerNetwork:
		return nil
	case object.KindPod, object.KindVolumeAssignment:
		if sel.GetIndex() == object.NodeIndex(node) {
			return nil
		}
	}
	return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "node %s is not allowed to watch %s %s", node, sel.GetKind(), sel.GetIndex())
}

func followResponse(b state.Batch) *skeinv1.FollowResponse {
	out := &skeinv1.FollowResponse{Index: b.Index, Reset_: b.Reset, More: b.More, Epoch: b.StoreID}
	for _, row := range b.Puts {
		out.Puts = append(out.Puts, row.Object())
	}
	for _, key := range b.Deletes {
		out.Deletes = append(out.Deletes, key.Proto())
	}
	return out
}

// maxReportPods limits the number of Pods in one report.
const maxReportPods = 1000

// Report accepts a node's report, which may cover only the node itself and its own Pods.
func (p *peerHandler) Report(ctx context.Context, req *skeinv1.ReportRequest) (*skeinv1.ReportResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if len(req.GetPods()) > maxReportPods {
		return nil, backend.BadRequest("the report lists too many Pods (%d)", len(req.GetPods()))
	}
	name := identity.PeerName(ctx)
	if err := p.ApplyReport(ctx, name, req); err != nil {
		return nil, err
	}
	return &skeinv1.ReportResponse{}, nil
}

// ApplyReport commits a node's report. The leader calls it directly for its own node.
func (s *Server) ApplyReport(ctx context.Context, name string, req *skeinv1.ReportRequest) error {
	events := s.acceptedEvents(name, req.GetEvents()) // the report may remove their Pods

	for range backend.ConflictRetries {
		err := s.commitReport(ctx, name, req)
		var conflict *state.ConflictError
		if errors.As(err, &conflict) {
			continue
		}
		if err != nil {
			return err
		}
		s.Cfg.Duties.Heard(name)
		s.joins.reported(name)
		for _, event := range events {
			s.Cfg.Duties.RecordEvent(event)
		}
		return nil
	}
	return backend.Errorf(connect.CodeAborted, backend.ExitFailed, "", "the reported objects were repeatedly modified by other requests")
}

// commitReport commits the changes in a report. It uses one transaction, unless the reported Pods
// are too large to fit in one.
func (s *Server) commitReport(ctx context.Context, name string, req *skeinv1.ReportRequest) error {
	txns := []*logv1.Txn{{}}
	bytes := 0
	add := func(op *logv1.Op, err error) error {
		if op == nil {
			return err
		}
		size := len(op.GetPut().GetBody())
		if bytes > 0 && bytes+size > consensus.MaxTxnBytes/2 {
			txns = append(txns, &logv1.Txn{})
			bytes = 0
		}
		last := txns[len(txns)-1]
		last.Ops = append(last.Ops, op)
		bytes += size
		return err
	}
	for _, pod := range req.GetPods() {
		if err := s.recordKills(ctx, name, pod); err != nil {
			return err
		}
		if err := add(s.podReport(name, pod)); err != nil {
			return err
		}
	}
	if err := add(s.nodeReport(name, req)); err != nil || len(txns[0].GetOps()) == 0 {
		return err
	}
	for _, txn := range txns {
		if _, err := s.Cfg.Consensus.Commit(ctx, txn); err != nil {
			return err
		}
	}
	return nil
}

// podReport returns the operation that applies a Pod's status, or nil if nothing changes.
func (s *Server) podReport(node string, report *skeinv1.PodStatus) (*logv1.Op, error) {
	key := state.Key{Kind: object.KindPod, Namespace: report.GetNamespace(), Name: report.GetName()}
	row, ok := s.Cfg.Consensus.Store().Get(key)
	if !ok || row.UID != report.GetUid() {
		return nil, nil // deleted; the node will see that on its stream
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil, err
	}
	if pod.Spec.NodeName != node {
		return nil, backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "pod %s is not on node %s", key, node)
	}
	if core.PodStopped(pod) {
		return nil, nil // its status is final
	}
	if report.GetGone() {
		if pod.DeletionTimestamp == nil {
			return nil, nil
		}
		return object.Remove(row, s.Cfg.Now()), nil
	}
	if pod.Status.Phase == corev1.PodFailed && pod.Status.Reason == object.ReasonNodeLost {
		return nil, nil // a Pod that was failed because its node was lost stays failed
	}
	var status corev1.PodStatus
	if err := json.Unmarshal(report.GetStatus(), &status); err != nil {
		return nil, backend.BadRequest("invalid status for pod %s: %v", key, err)
	}
	if err := s.checkPodAddress(node, pod, &status); err != nil {
		return nil, err
	}
	// The node's copy of the conditions that the leader and clients set may be out of date.
	status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.PodCondition) bool { return !setByNode(c.Type) })
	status.Conditions = append(status.Conditions, slices.DeleteFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return setByNode(c.Type) })...)
	pod.Status = status
	core.ExcuseExits(pod)
	return backend.PutIfChanged(pod, row)
}

// checkPodAddress rejects a Pod address outside the node's ranges. Otherwise a node could redirect
// a Service's traffic.
func (s *Server) checkPodAddress(node string, pod *corev1.Pod, status *corev1.PodStatus) error {
	addrs := make([]string, 0, 1+len(status.PodIPs))
	for _, ip := range status.PodIPs {
		addrs = append(addrs, ip.IP)
	}
	if status.PodIP != "" {
		addrs = append(addrs, status.PodIP)
	}
	if len(addrs) == 0 {
		return nil
	}
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: node})
	if !ok {
		return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "node %s is not in the cluster", node)
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return err
	}
	for _, text := range addrs {
		addr, err := netip.ParseAddr(text)
		valid := err == nil && slices.ContainsFunc(object.PodCIDRs(n), func(b netip.Prefix) bool { return b.Contains(addr) })
		if pod.Spec.HostNetwork { // the host's address, which may have changed
			valid = err == nil && !s.Cfg.Cluster.Ranges.Contains(addr) && !addr.IsLoopback() && !addr.IsLinkLocalUnicast()
		}
		if !valid {
			return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "address %q of pod %s/%s does not belong to node %s", text, pod.Namespace, pod.Name, node)
		}
	}
	return nil
}

func setByNode(t corev1.PodConditionType) bool {
	switch t {
	case corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady, core.PodLeased, core.PodCrashing, networking.PodListening, hostpaths.ConditionVanished,
		discovery.ConditionRefused:
		return true
	default:
		return core.IsNextImagesCondition(t) || core.IsResizeCondition(t)
	}
}

// nodeReport returns the operation that applies a report to the Node, or nil if nothing changes.
func (s *Server) nodeReport(name string, req *skeinv1.ReportRequest) (*logv1.Op, error) {
	if len(req.GetNodeStatus()) == 0 {
		return nil, nil
	}
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil, backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "node %s is not in the cluster", name)
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, err
	}
	var status corev1.NodeStatus
	if err := json.Unmarshal(req.GetNodeStatus(), &status); err != nil {
		return nil, backend.BadRequest("invalid status for node %s: %v", name, err)
	}
	status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady // only the leader sets Ready
	})
	for _, c := range node.Status.Conditions { // keep the leader's conditions and unchanged transition times
		found := false
		for i := range status.Conditions {
			if status.Conditions[i].Type == c.Type {
				found = true
				if status.Conditions[i].Status == c.Status {
					status.Conditions[i].LastTransitionTime = c.LastTransitionTime
				}
			}
		}
		if c.Type == corev1.NodeNetworkUnavailable && core.PodNetworkOf(&corev1.Node{Status: status}) == "" {
			continue // a downgraded node would never clear this condition
		}
		// The node clears its own conditions by omitting them.
		ofNetwork := c.Type == core.NodeRouterReady || c.Type == core.NodeFirewallApplies || c.Type == core.NodePortsDegraded
		isNodes := core.BlocksNewPods(c.Type) || c.Reason == core.ReasonPrerequisiteMissing || ofNetwork
		if !found && !isNodes {
			status.Conditions = append(status.Conditions, c)
		}
	}
	rebooted := node.Status.NodeInfo.BootID != "" && status.NodeInfo.BootID != "" && node.Status.NodeInfo.BootID != status.NodeInfo.BootID
	podspec.CopyExtended(&status.Capacity, node.Status.Capacity) // clients set these
	podspec.CopyExtended(&status.Allocatable, node.Status.Capacity)
	node.Status = status
	if rebooted { // the only record of a power failure that also hit the leader
		node.Annotations = maps.Clone(node.Annotations) // never nil: it holds the node's key
		node.Annotations[object.AnnotationRebooted] = s.Cfg.Now().UTC().Format(time.RFC3339)
	}
	if addr, err := netip.ParseAddrPort(req.GetAdvertise()); err == nil && node.Annotations[object.AnnotationAdvertise] != addr.String() {
		node.Annotations = maps.Clone(node.Annotations) // never nil: it holds the node's key
		node.Annotations[object.AnnotationAdvertise] = addr.String()
	}
	if err := s.setTunnelKey(node, req.GetTunnelKey()); err != nil {
		return nil, err
	}
	if err := addNodeLabels(node, req.GetNodeLabels()); err != nil {
		return nil, err
	}
	return backend.PutIfChanged(node, row)
}

// setTunnelKey records the key that other nodes use to encrypt traffic to this node's Pods. An
// empty key means that the node does not use encryption.
func (s *Server) setTunnelKey(node *corev1.Node, key []byte) error {
	text := ""
	switch len(key) {
	case 0:
	case object.TunnelKeySize:
		text = base64.StdEncoding.EncodeToString(key)
	default:
		return backend.BadRequest("invalid tunnel key for node %s: got %d bytes, want %d", node.Name, len(key), object.TunnelKeySize)
	}
	if node.Annotations[object.AnnotationTunnelKey] == text {
		return nil
	}
	for row, other := range s.summaries.read(s.Cfg.Consensus.Store()) {
		if text != "" && row.Key.Name != node.Name && other.tunnelKey == text {
			return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "node %s has the same key as node %s", node.Name, row.Key.Name)
		}
	}
	node.Annotations = maps.Clone(node.Annotations) // never nil: it holds the node's key
	node.Annotations[object.AnnotationTunnelKey] = text
	if text == "" {
		delete(node.Annotations, object.AnnotationTunnelKey)
	}
	return nil
}

// addNodeLabels adds the labels that a node reports. It does not overwrite existing labels, because
// a user may have set them. It ignores the labels that the leader manages.
func addNodeLabels(node *corev1.Node, body []byte) error {
	if len(body) == 0 {
		return nil
	}
	var labels map[string]string
	if err := json.Unmarshal(body, &labels); err != nil {
		return backend.BadRequest("invalid labels for node %s: %v", node.Name, err)
	}
	for k, v := range labels {
		if k == object.LabelLeader || (k == object.LabelVoter && v != "never") {
			continue
		}
		if _, set := node.Labels[k]; set {
			continue
		}
		if node.Labels == nil {
			node.Labels = map[string]string{}
		}
		node.Labels[k] = v
	}
	return nil
}

// Suspect records that the calling node has stopped receiving another node's heartbeats.
func (p *peerHandler) Suspect(ctx context.Context, req *skeinv1.SuspectRequest) (*skeinv1.SuspectResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if err := p.Cfg.Duties.Suspect(identity.PeerName(ctx), req); err != nil {
		return nil, err
	}
	return &skeinv1.SuspectResponse{}, nil
}

// Probe checks whether a node is reachable, at the leader's request.
func (p *peerHandler) Probe(ctx context.Context, req *skeinv1.ProbeRequest) (*skeinv1.ProbeResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	addr, err := netip.ParseAddrPort(req.GetAddr())
	if err != nil {
		return nil, backend.BadRequest("invalid address %q: %v", req.GetAddr(), err)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return &skeinv1.ProbeResponse{Result: p.Cfg.Peers.Probe(ctx, req.GetNode(), addr, req.GetEpoch())}, nil
}

// Renew signs a new node certificate for the caller's enrolled key, or a serving certificate for an
// ECDSA key.
func (p *peerHandler) Renew(ctx context.Context, req *skeinv1.RenewRequest) (*skeinv1.RenewResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	name := identity.PeerName(ctx)
	key, err := x509.ParsePKIXPublicKey(req.GetPublicKey())
	if err != nil {
		return nil, backend.BadRequest("invalid public key: %v", err)
	}
	if _, serving := key.(*ecdsa.PublicKey); serving {
		der, err := p.SignServing(ctx, name, key)
		if err != nil {
			return nil, err
		}
		return &skeinv1.RenewResponse{Certificate: der}, nil
	}
	if err := p.Verify(name, key); err != nil {
		return nil, backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "renew the certificate of node %s: %v", name, err)
	}
	der, err := p.Sign(ctx, name, req.GetPublicKey())
	if err != nil {
		return nil, err
	}
	return &skeinv1.RenewResponse{Certificate: der}, nil
}

// Sign issues a node certificate. It needs the cluster's CA, so it works only on a voter.
func (s *Server) Sign(ctx context.Context, name string, publicKey []byte) ([]byte, error) {
	key, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return nil, backend.BadRequest("invalid public key: %v", err)
	}
	ca, err := s.Cfg.Voting.Authority(ctx)
	if err != nil {
		return nil, fmt.Errorf("open the cluster's CA: %w", err)
	}
	return ca.Sign(key, name, s.Cfg.Now())
}

// Prepare stores the secrets that this node needs to become a voter.
func (p *peerHandler) Prepare(ctx context.Context, req *skeinv1.PrepareRequest) (*skeinv1.PrepareResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	if err := p.Cfg.Voting.Accept(req.GetSealingKey()); err != nil {
		return nil, err
	}
	return &skeinv1.PrepareResponse{}, nil
}

// Leader returns the leader and the voters.
func (p *peerHandler) Leader(context.Context, *skeinv1.LeaderRequest) (*skeinv1.LeaderResponse, error) {
	return &skeinv1.LeaderResponse{Leader: p.Cfg.Consensus.Leader(), Voters: p.peers(), LogDamage: p.Cfg.LogDamage}, nil
}

// Inspect reports this node's view of the network to another node. It probes only Pod addresses.
func (p *peerHandler) Inspect(ctx context.Context, req *skeinv1.InspectRequest) (*skeinv1.InspectResponse, error) {
	return p.Server.Inspect(ctx, req)
}
