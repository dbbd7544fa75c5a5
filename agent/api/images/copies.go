package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/node/imagecopies"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReplicateImages ensures that each pushed image is stored on two nodes, until ctx is done. It is a
// consensus.Duty.
func (s *Server) ReplicateImages(ctx context.Context, _ uint64) error { return s.replicator.Run(ctx) }

// CopyImage stores a copy of a pushed image on this node, at the leader's request.
func (p *imagePeerHandler) CopyImage(ctx context.Context, req *skeinv1.CopyImageRequest) (*skeinv1.CopyImageResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	if err := p.Cfg.ImageManager.Copy(ctx, ImageOf(req.GetImage()), req.GetSources()); err != nil {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
	}
	return &skeinv1.CopyImageResponse{}, nil
}

// copyTo makes a node copy an image, and records an event for the node.
func (s *Server) copyTo(ctx context.Context, node string, img object.ImageSpec, sources []string) error {
	err := s.copyImage(ctx, node, img, sources)
	if n, ok := s.Node(node); ok && err == nil {
		s.Cfg.Duties.RecordEvent(&corev1.Event{
			InvolvedObject: corev1.ObjectReference{Kind: object.KindNode, APIVersion: "v1", Name: node, UID: n.UID},
			Type:           corev1.EventTypeNormal, Reason: "ImageCopied",
			Message: fmt.Sprintf("copied pushed image %s, which was only on %s", img.Reference, strings.Join(sources, ", ")),
		})
	}
	return err
}

func (s *Server) copyImage(ctx context.Context, node string, img object.ImageSpec, sources []string) error {
	if node == s.Cfg.Name {
		return s.Cfg.ImageManager.Copy(ctx, img, sources)
	}
	_, err := s.Cfg.Peers.Images(node).CopyImage(ctx, &skeinv1.CopyImageRequest{Image: ImageMessage(img), Sources: sources})
	if err == nil {
		return nil
	}
	return errors.New(s.ErrorText(ctx, s.Unreachable(node, err)))
}

// register records the references of uploaded images and copies each image to a second node. It
// adds a warning to upload for each copy that fails.
//
// builtFor is the project whose apply has built the images, or "".
func (s *Server) register(ctx context.Context, upload *skeinv1.ImportImageResponse, builtFor string) error {
	for _, img := range upload.GetImages() {
		if err := s.Name(ctx, ImageOf(img)); err != nil {
			return fmt.Errorf("tag image %s: %w", img.GetReference(), err)
		}
		if err := s.recordPush(ctx, img.GetReference(), builtFor); err != nil {
			return fmt.Errorf("record push of image %s: %w", img.GetReference(), err)
		}
	}
	seen := map[string]bool{}
	for _, img := range upload.GetImages() {
		if seen[img.GetDigest()] {
			continue
		}
		seen[img.GetDigest()] = true
		copyCtx, cancel := context.WithTimeout(ctx, imagecopies.CopyTimeout(ImageOf(img)))
		err := s.replicator.Replicate(copyCtx, img.GetDigest(), upload.GetNode())
		cancel()
		if err != nil {
			upload.Warnings = append(upload.Warnings, fmt.Sprintf("image %s is only on %s (%v); it will be copied to a second node as soon as possible",
				img.GetReference(), upload.GetNode(), err))
		}
	}
	return nil
}

// keepAliases prepares the removal of a pushed reference. A node stores its copy of an image under
// one of the image's names, so keepAliases tags it with a remaining name wherever ref is the only one.
func (s *Server) keepAliases(ctx context.Context, ref string) error {
	rows := s.Cfg.Consensus.Store()
	img := object.ImageOf(rows, ref)
	if img == nil {
		return nil
	}
	var aliases []object.ImageSpec
	for _, row := range rows.List(object.KindImage, "", kind.IndexDigest+img.Spec.Digest) {
		other, err := object.Decode[object.Image](row)
		if err != nil {
			return err
		}
		if !other.Spec.Registry && other.Spec.Reference != ref {
			aliases = append(aliases, other.Spec)
		}
	}
	if len(aliases) == 0 {
		return nil
	}
	held, _ := s.heldImages(ctx) // an unreachable node does not remove the reference either
	for node, list := range held {
		i := slices.IndexFunc(list, func(h *skeinv1.HeldImage) bool { return h.GetImage().GetDigest() == img.Spec.Digest })
		if i < 0 || slices.ContainsFunc(aliases, func(a object.ImageSpec) bool { return slices.Contains(list[i].GetImage().GetReferences(), a.Reference) }) {
			continue
		}
		var others []string
		for other := range held {
			if other != node {
				others = append(others, other)
			}
		}
		if err := s.copyImage(ctx, node, aliases[0], others); err != nil {
			return fmt.Errorf("keep the image's other name on node %s: %w", node, err)
		}
	}
	return nil
}

// EvacuateImages copies the pushed images that exist only on node to another node. It returns the
// images that it copied, those that it could not copy, and the reason for the first failure.
func (s *Server) EvacuateImages(ctx context.Context, node string) (copied, remaining []object.ImageSpec, reason string, err error) {
	inv, err := imagecopies.Read(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, nil, "", err
	}
	for _, img := range inv.OnlyOn(node) {
		err := s.replicator.Replicate(ctx, img.Digest, "")
		if err == nil {
			copied = append(copied, img)
			continue
		}

		remaining = append(remaining, img)
		if reason == "" {
			reason = err.Error()
		}
	}
	return copied, remaining, reason, nil
}

// ImageStatus returns the problems and notes about pushed images for "skein status".
func (s *Server) ImageStatus() (problems, notes []string, err error) {
	needed := sync.OnceValues(s.imageUsers)
	return s.replicator.Status(func(img object.ImageSpec) bool {
		used, err := needed()
		return err != nil || len(used[img.Reference])+len(used[img.Digest]) > 0
	})
}

// markPushed marks the pushed images in a listing. It also adds the pushed images that none of the
// responding nodes has.
func (s *Server) markPushed(list []*skeinv1.ImageEntry) ([]*skeinv1.ImageEntry, error) {
	inv, err := imagecopies.Read(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	for _, img := range inv.Images {
		up, down := inv.Holders(img)
		i := slices.IndexFunc(list, func(e *skeinv1.ImageEntry) bool { return e.GetDigest() == img.Digest })
		if i < 0 && len(up)+len(down) == 0 {
			continue
		}
		if i < 0 {
			i = len(list)
			list = append(list, &skeinv1.ImageEntry{References: []string{img.Reference}, Digest: img.Digest, Size: img.Size})
		}
		e := list[i]
		e.Pushed = true
		e.DownNodes = slices.DeleteFunc(down, func(node string) bool { return slices.Contains(e.GetNodes(), node) })
	}
	sortImages(list)
	return list, nil
}

// storedOn returns the STORED-ON cell of an image: the nodes that have it, if it was pushed.
func storedOn(e *skeinv1.ImageEntry) string {
	if !e.GetPushed() {
		return "-"
	}
	nodes := slices.Clone(e.GetNodes())
	for _, node := range e.GetDownNodes() {
		nodes = append(nodes, node+"(down)")
	}
	const limit = 4
	if len(nodes) > limit {
		nodes = append(nodes[:limit-1], fmt.Sprintf("+%d", len(nodes)-limit+1))
	}
	return cmp.Or(strings.Join(nodes, ","), "<unknown>")
}
