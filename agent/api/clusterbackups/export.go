package clusterbackups

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"hash"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// chunkSize is the maximum size of the data in one message, in bytes.
const chunkSize = 256 << 10

type exportMessage = skeinv1.ExportClusterResponse

// ExportCluster implements ClusterBackupService.
func (h *handler) ExportCluster(ctx context.Context, req *skeinv1.ExportClusterRequest, stream skeinv1connect.ClusterBackupServiceExportClusterServerStream) error {
	return h.export(ctx, req.GetNamespace(), archiveExport{h.Server}, stream.Send)
}

// A dataExport sends an image, or the volumes of a claim's consistency group, as one part.
type dataExport interface {
	image(ctx context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, img *imageLayout) error
	group(ctx context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, read *groupRead) (*skeinv1.SavedVolume, error)
}

// export sends the parts of a backup. send must not retain a message's chunk. If data allows it,
// export reports what it cannot read and continues.
func (s *Server) export(ctx context.Context, namespace string, data dataExport, send func(*exportMessage) error) error {
	if !s.IsVoter() {
		return refuse("try again, or connect to a voter with --server", "node %s is not a voter, so it stores only some of the cluster's objects", s.Cfg.Name)
	}
	inv, err := s.takeInventory(ctx, namespace)
	if err != nil {
		return err
	}
	if err := inv.handleIrreversible(namespace, data); err != nil {
		return err
	}
	exportData := s.exportAvailable
	if !allowsIncomplete(data) {
		if err := inv.requireAll(data); err != nil {
			return err
		}
		exportData = s.exportAll
	}
	if s.Cfg.Consensus.Leader() == "" {
		inv.warn("the cluster has no leader; the backup contains the objects as node %s last received them", s.Cfg.Name)
	}
	start := &skeinv1.ExportStart{ClusterId: s.Cfg.Cluster.ID, Version: s.Cfg.Versions.GetVersion()}
	if start.RestoredFrom, err = s.restoredFrom(namespace); err != nil {
		return err
	}
	start.HostPaths = inv.hostPaths
	if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Start{Start: start}}); err != nil {
		return err
	}
	err = sendPart(send, &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS}, func(w io.Writer, _ *skeinv1.ExportPartEnd) error {
		return inv.objects.write(w)
	})
	if err != nil {
		return err
	}
	if err := exportData(ctx, inv, data, send); err != nil {
		return err
	}
	for _, text := range inv.warnings {
		if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Warning{Warning: text}}); err != nil {
			return err
		}
	}
	return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Done{Done: true}})
}

// exportAll sends one part for each consistency group and each image, and stops at the first
// failure. The volumes come first, so that they are saved as soon as possible after the objects.
func (s *Server) exportAll(ctx context.Context, inv *inventory, data dataExport, send func(*exportMessage) error) error {
	for _, claim := range inv.claims {
		if inv.saved[object.KeyOf(claim)] {
			continue
		}
		if err := s.exportGroup(ctx, inv, data, send, claim); err != nil {
			return s.withContext(ctx, "back up "+describe(claim), err)
		}
	}
	for _, img := range inv.images {
		if err := exportImage(ctx, data, send, img); err != nil {
			return refuse("", "back up image %s: %v", img.spec.Reference, err)
		}
	}
	return nil
}

// exportGroup sends a claim's consistency group, and adds its claims to inv.saved.
func (s *Server) exportGroup(ctx context.Context, inv *inventory, data dataExport, send func(*exportMessage) error, claim *corev1.PersistentVolumeClaim) error {
	read, err := s.planRead(ctx, inv, claim, func(reason string) error {
		if !allowsIncomplete(data) {
			return nil // the receiver does not know the message
		}
		return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Waiting{Waiting: reason}})
	})
	if err != nil || read.empty {
		return err
	}

	part := &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES, SizeHint: claim.Spec.Resources.Requests.Storage().Value()}
	result, err := data.group(ctx, send, part, read)
	if err != nil {
		return err
	}

	for _, name := range savedClaims(read.Group, result) {
		inv.saved[claimKey(claim.Namespace, name)] = true
	}
	for _, notice := range result.GetNotices() {
		inv.warn("%s: %s", describe(claim), notice)
	}
	return nil
}

func exportImage(ctx context.Context, data dataExport, send func(*exportMessage) error, img *imageLayout) error {
	part := &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE, Image: img.spec.Reference, SizeHint: img.spec.Size}
	return data.image(ctx, send, part, img)
}

// savedClaims returns the names of the claims in an archive, the main one first.
func savedClaims(group backupsource.Group, saved *skeinv1.SavedVolume) []string {
	names := []string{group.Claim}
	for _, other := range saved.GetOthers() {
		names = append(names, strings.TrimPrefix(other.GetClaim(), group.Namespace+"/"))
	}
	return names
}

// withContext prefixes err with the name of an operation. err may come from another node.
func (s *Server) withContext(ctx context.Context, operation string, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	_, _, info := s.Explain(ctx, err)
	return refuse(info.GetHint(), "%s: %s", operation, s.ErrorText(ctx, err))
}

// An archiveExport is the dataExport of a self-contained backup.
type archiveExport struct{ *Server }

func (e archiveExport) image(ctx context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, img *imageLayout) error {
	return sendPart(send, part, func(w io.Writer, _ *skeinv1.ExportPartEnd) error { return e.writeImage(ctx, w, img) })
}

func (e archiveExport) group(ctx context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, read *groupRead) (saved *skeinv1.SavedVolume, err error) {
	ctx, meter := backupsource.WithMeter(ctx)
	sendWithProgress := func(m *exportMessage) error {
		m.BytesRead, m.BytesTotal = meter.Counts()
		return send(m)
	}

	err = sendPart(sendWithProgress, part, func(w io.Writer, end *skeinv1.ExportPartEnd) (err error) {
		saved, err = e.saveGroup(ctx, w, read)
		end.Namespace = read.Namespace
		end.Claims = savedClaims(read.Group, saved)
		end.Unfrozen = saved.GetUnfrozen()
		end.Damaged = saved.GetDamaged()
		return err
	})
	return saved, err
}

func (s *Server) saveGroup(ctx context.Context, w io.Writer, read *groupRead) (*skeinv1.SavedVolume, error) {
	sum := sha256.New()
	result, err := s.volumes.WriteGroup(ctx, read.Group, io.MultiWriter(w, sum))
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(result.GetSha256(), sum.Sum(nil)) {
		return nil, refuse("try again", "the data was truncated or corrupted in transit")
	}
	return result, read.check(result)
}

// sendPart sends the data that write produces as one part. write may set fields of the message that
// ends the part.
func sendPart(send func(*exportMessage) error, part *skeinv1.ExportPart, write func(io.Writer, *skeinv1.ExportPartEnd) error) error {
	if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Part{Part: part}}); err != nil {
		return err
	}
	chunks := &chunkWriter{send: send, sum: sha256.New()}
	end := &skeinv1.ExportPartEnd{}
	w := bufio.NewWriterSize(chunks, chunkSize)
	if err := write(w, end); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	end.Sha256 = chunks.sum.Sum(nil)
	return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}})
}

type chunkWriter struct {
	send func(*exportMessage) error
	sum  hash.Hash
}

func (c *chunkWriter) Write(b []byte) (int, error) {
	c.sum.Write(b)
	for chunk := range slices.Chunk(b, chunkSize) {
		if err := c.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: chunk}}); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}
