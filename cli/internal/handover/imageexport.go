package handover

import (
	"context"
	"errors"
	"io"
	"runtime"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The prefixes of the tags that a move gives to images in Docker. A loaded image has no repository digest,
// so only pulledTag shows a later move that it is from a registry.
const (
	pulledTag   = "skein-pulled-"
	pushedTag   = "skein-pushed-"
	replacedTag = "before-skein-"
)

// An Export is an image that skein runs, and that Docker is to run.
type Export struct {
	Reference, Digest string // as the Pods have them
	Tag               string // Docker's name for it

	InDocker string // its ID, or "" if Docker lacks it
	Size     int64  // of the compressed layers; 0 if no node has them
}

func (e *Export) request(namespace, tag string) *skeinv1.ExportImageRequest {
	return &skeinv1.ExportImageRequest{Namespace: namespace, Reference: e.Reference, Digest: e.Digest, Architecture: runtime.GOARCH, Tag: tag}
}

// Locate sets InDocker and Size. It changes nothing, and returns nil if no node has the image.
func (h *Host) Locate(ctx context.Context, cluster *client.Cluster, e *Export) (*skeinv1.ExportedImage, error) {
	stream, err := cluster.ExportImage(ctx, e.request(cluster.Namespace, ""))
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }() // no other message follows
	first, err := stream.Receive()
	if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
		return nil, err
	}
	about := first.GetImage()
	e.Size = about.GetSize()

	// With containerd's image store, Docker's ID is not the digest of the configuration.
	pulled := imagename.Repository(e.Reference) + "@" + e.Digest
	for _, name := range []string{about.GetId(), imagename.DockerID(about.GetStoredAs()), pulled, e.loadedAs(about)} {
		if name == "" {
			continue
		}
		found, err := h.Engine.Image(ctx, name)
		if dockerengine.IsNotFound(err) {
			continue
		}
		e.InDocker = found.ID
		return about, err
	}
	return about, nil
}

// loadedAs returns the name under which the image is loaded. about may be nil.
func (e *Export) loadedAs(about *skeinv1.ExportedImage) string {
	prefix := pulledTag
	if about.GetPushed() {
		prefix = pushedTag
	}
	return imagename.Repository(e.Tag) + ":" + prefix + imagename.ShortID(e.Digest)
}

// GiveImage loads an image into Docker if needed, and moves its tag to it. The tag's former image keeps
// another tag.
func (h *Host) GiveImage(ctx context.Context, cluster *client.Cluster, e *Export) error {
	about, err := h.Locate(ctx, cluster, e)
	if err != nil {
		return err
	}
	if e.InDocker == "" {
		if err := h.loadImage(ctx, cluster, e, about); err != nil {
			return err
		}
	}

	current, err := h.Engine.Image(ctx, e.Tag)
	switch {
	case dockerengine.IsNotFound(err):
	case err != nil:
		return err
	case current.ID == e.InDocker:
		return nil
	default:
		kept := imagename.Repository(e.Tag) + ":" + replacedTag + imagename.ShortID(current.ID)
		if err := h.Engine.Tag(ctx, current.ID, kept); err != nil {
			return err
		}
		h.Printf("Docker's previous image %s is kept as %s", e.Tag, kept)
	}
	return h.Engine.Tag(ctx, e.InDocker, e.Tag)
}

// loadImage sets InDocker. about is nil if no node has the image.
func (h *Host) loadImage(ctx context.Context, cluster *client.Cluster, e *Export, about *skeinv1.ExportedImage) error {
	h.Printf("giving image %s to Docker", e.Tag)
	if about == nil { // nodes delete the image of a service that does not run
		if err := h.pullOnNode(ctx, cluster, imagename.Repository(e.Reference)+"@"+e.Digest); err != nil {
			return err
		}
	}

	name := e.loadedAs(about)
	if err := cluster.Repeat(ctx, func(ctx context.Context) error { return h.streamImage(ctx, cluster, e, name) }); err != nil {
		return err
	}
	loaded, err := h.Engine.Image(ctx, name)
	e.InDocker = loaded.ID
	return err
}

func (h *Host) pullOnNode(ctx context.Context, cluster *client.Cluster, reference string) error {
	stream, err := cluster.PullImage(ctx, &skeinv1.PullImageRequest{Reference: reference, Nodes: []string{h.Node}})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed

	for {
		msg, err := stream.Receive()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case msg.GetPull().GetError() != "":
			return errors.New("no reachable node has the image that skein ran: " + msg.GetPull().GetError())
		}
	}
}

func (h *Host) streamImage(ctx context.Context, cluster *client.Cluster, e *Export, name string) error {
	stream, err := cluster.ExportImage(ctx, e.request(cluster.Namespace, name))
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed
	first, err := stream.Receive()
	if err != nil {
		return err
	}

	report, erase := h.progress("loading")
	defer erase()
	archive := &chunkReader{next: func() ([]byte, error) {
		msg, err := stream.Receive()
		return msg.GetChunk(), err
	}}
	err = h.Engine.Load(ctx, io.TeeReader(archive, &meter{total: first.GetImage().GetSize(), report: report}))
	return archive.errOr(err)
}
