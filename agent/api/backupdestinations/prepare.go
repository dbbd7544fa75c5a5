package backupdestinations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/sftpstore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// prepareTimeout leaves a disk the time to spin up.
const prepareTimeout = 40 * time.Second

type handler struct {
	*Server
	rpc.UnimplementedBackupDestinationServiceHandler
}

// PrepareBackupDestination implements BackupDestinationService.
func (h *handler) PrepareBackupDestination(ctx context.Context, req *skeinv1.PrepareBackupDestinationRequest) (*skeinv1.PrepareBackupDestinationResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()

	target := &skeinv1.ScheduleTarget{HostKey: req.GetTarget().GetHostKey()}
	if cluster.IsDirectory(req.GetDestination()) {
		var err error
		if target.Node, err = h.chooseNode(req); err != nil {
			return nil, err
		}
	}
	p, err := h.Resolve(ctx, req.GetDestination(), target)
	if errors.Is(err, sftpstore.ErrKeyRefused) {
		return &skeinv1.PrepareBackupDestinationResponse{Target: h.Describe(p), KeyRefused: true}, nil
	}
	if err != nil {
		return nil, err
	}

	schedules, err := h.SchedulesAt(p)
	if err != nil {
		return nil, err
	}
	hadBackups := req.GetHadBackups() || len(schedules) > 0

	out := &skeinv1.PrepareBackupDestinationResponse{Target: h.Describe(p)}
	var disk Disk
	if err = h.mark(ctx, p, hadBackups && !req.GetAllowEmpty()); err == nil {
		disk, err = h.Inspect(ctx, p)
	}
	out.SharesDisk = disk.HasData
	out.Emptied = errors.Is(err, clusterbackup.ErrEmptied)
	if err != nil && !out.Emptied {
		return nil, refuse(Hint(err), "cannot use the destination: %v; no schedule was changed", err)
	}
	return out, nil
}

func (s *Server) chooseNode(req *skeinv1.PrepareBackupDestinationRequest) (string, error) {
	all, onHost, err := s.nodesOn(req.GetHost())
	if err != nil {
		return "", err
	}

	node := req.GetTarget().GetNode()
	switch {
	case node != "":
	case len(onHost) == 1:
		node = onHost[0]
	case len(all) == 1:
		node = all[0]
	default:
		return "", usage("add --node with one of "+strings.Join(all, ", "), "a scheduled directory is on a node, and the cluster has several")
	}

	if req.GetWasRelative() && !slices.Contains(onHost, node) {
		return "", usage("give the absolute path on that node", "a scheduled directory is on node %s, and not on this computer", node)
	}
	return node, nil
}

// nodesOn returns the names of all nodes, and of those that run on a host.
func (s *Server) nodesOn(host *skeinv1.ClientHost) (all, onHost []string, _ error) {
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, nil, err
		}

		all = append(all, n.Name)
		info := &n.Status.NodeInfo
		if info.BootID != "" && info.BootID == host.GetBootId() && info.MachineID == host.GetMachineId() {
			onHost = append(onHost, n.Name)
		}
	}
	return all, onHost, nil
}

func (s *Server) mark(ctx context.Context, p Place, expectBackups bool) error {
	if cluster.IsDirectory(p.Destination) {
		return s.directory(p).mark(ctx, expectBackups)
	}

	store, err := s.openSFTP(p)
	if err != nil {
		return err
	}
	defer store.Close()
	return clusterbackup.Mark(ctx, store, expectBackups)
}

// A Disk is the file system that is at a Place at one time.
type Disk struct {
	ID      string // of its mark
	HasData bool   // it also has volumes or host paths of the cluster
}

// Inspect returns the disk that is now at a place. The error may match clusterbackup.ErrUnmarked.
func (s *Server) Inspect(ctx context.Context, p Place) (Disk, error) {
	if cluster.IsDirectory(p.Destination) {
		return s.directory(p).disk(ctx)
	}

	store, err := s.openSFTP(p)
	if err != nil {
		return Disk{}, err
	}
	defer store.Close()

	id, err := clusterbackup.MarkID(ctx, store)
	if errors.Is(err, clusterbackup.ErrUnmarked) {
		err = fmt.Errorf("%s: %w", p.Destination, err)
	}
	return Disk{ID: id}, err
}

// LocateBackupDirectory implements BackupDestinationService.
func (h *handler) LocateBackupDirectory(ctx context.Context, req *skeinv1.LocateBackupDirectoryRequest) (*skeinv1.LocateBackupDirectoryResponse, error) {
	if err := h.checkHostAccess(ctx); err != nil {
		return nil, err
	}
	_, nodes, err := h.nodesOn(req.GetHost())
	if err != nil {
		return nil, err
	}

	out := &skeinv1.LocateBackupDirectoryResponse{}
	if len(nodes) == 0 {
		return out, nil
	}
	if len(nodes) == 1 {
		out.Node = nodes[0]
	}

	found, err := h.directory(Place{Destination: req.GetPath(), Node: nodes[0]}).inspect(ctx)
	if err != nil {
		return nil, refuse("", "%v", err)
	}
	out.SharesDisk = found.GetSharesDisk()
	return out, nil
}
