package images

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	imageHandler struct {
		*Server
		skeinv1connect.UnimplementedImageServiceHandler
	}
	imagePeerHandler struct {
		*Server
		skeinv1connect.UnimplementedImagePeerServiceHandler
	}
)

// nodeTimeout limits how long a node may take to list or remove images.
const nodeTimeout = 20 * time.Second

// queryNodes calls query for all nodes in parallel. It returns the results and the nodes that did
// not respond.
func queryNodes[T any](ctx context.Context, s *Server, query func(ctx context.Context, node string) (T, error)) (answers map[string]T, unreachable []string) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	answers = map[string]T{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		wg.Go(func() {
			answer, err := query(ctx, row.Key.Name)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				s.Log.Debug("image request to node failed", "node", row.Key.Name, "err", err)
				unreachable = append(unreachable, row.Key.Name)
				return
			}
			answers[row.Key.Name] = answer
		})
	}
	wg.Wait()
	slices.Sort(unreachable)
	return answers, unreachable
}

// heldImages returns the images by node, and the nodes that did not respond.
func (s *Server) heldImages(ctx context.Context) (held map[string][]*skeinv1.HeldImage, unreachable []string) {
	return queryNodes(ctx, s, s.heldOn)
}

func (s *Server) heldOn(ctx context.Context, node string) ([]*skeinv1.HeldImage, error) {
	if node == s.Cfg.Name {
		return s.Cfg.ImageManager.List(ctx)
	}
	res, err := s.Cfg.Peers.Images(node).HeldImages(ctx, &skeinv1.HeldImagesRequest{})
	return res.GetImages(), err
}

// ListImages merges the image lists of all nodes.
func (c *imageHandler) ListImages(ctx context.Context, req *skeinv1.ListImagesRequest) (*skeinv1.ListImagesResponse, error) {
	in, err := c.scopeOf(ctx, "list", req.GetNamespace())
	if err != nil {
		return nil, err
	}
	held, unreachable := c.heldImages(ctx)
	list, err := c.markPushed(JoinImages(held))
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ListImagesResponse{Images: in.filter(list), Silent: unreachable}
	out.Text = FormatImages(out.GetImages(), req, c.Cfg.Now())
	return out, nil
}

// JoinImages lists each image once, with the nodes that have it. Layers used by more than one image
// count as shared.
func JoinImages(held map[string][]*skeinv1.HeldImage) []*skeinv1.ImageEntry {
	byDigest := map[string]*skeinv1.ImageEntry{}
	blobs := map[string]map[string]int64{} // blob sizes by image
	users := map[string]map[string]bool{}  // images by blob
	for node, list := range held {
		for _, h := range list {
			img := h.GetImage()
			e := byDigest[img.GetDigest()]
			if e == nil {
				e = &skeinv1.ImageEntry{Digest: img.GetDigest(), Size: img.GetSize()}
				byDigest[img.GetDigest()] = e
				blobs[img.GetDigest()] = map[string]int64{}
			}
			e.Nodes = append(e.Nodes, node)
			e.UsedUnix = max(e.GetUsedUnix(), img.GetUsedUnix())
			for _, ref := range img.GetReferences() {
				if !slices.Contains(e.References, ref) {
					e.References = append(e.References, ref)
				}
			}
			for _, b := range h.GetBlobs() {
				blobs[img.GetDigest()][b.GetDigest()] = b.GetSize()
				if users[b.GetDigest()] == nil {
					users[b.GetDigest()] = map[string]bool{}
				}
				users[b.GetDigest()][img.GetDigest()] = true
			}
		}
	}
	out := make([]*skeinv1.ImageEntry, 0, len(byDigest))
	for digest, e := range byDigest {
		for blob, size := range blobs[digest] {
			if len(users[blob]) > 1 {
				e.Shared += size
			}
		}
		slices.Sort(e.References)
		slices.Sort(e.Nodes)
		out = append(out, e)
	}
	sortImages(out)
	return out
}

func sortImages(list []*skeinv1.ImageEntry) {
	slices.SortFunc(list, func(a, b *skeinv1.ImageEntry) int {
		return cmp.Or(cmp.Compare(strings.Join(a.GetReferences(), " "), strings.Join(b.GetReferences(), " ")), cmp.Compare(a.GetDigest(), b.GetDigest()))
	})
}

func FormatImages(list []*skeinv1.ImageEntry, req *skeinv1.ListImagesRequest, now time.Time) []byte {
	var out bytes.Buffer
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	if !req.GetNoHeaders() {
		_, _ = fmt.Fprintln(w, "REFERENCE\tDIGEST\tSIZE\tSHARED\tNODES\tUSED\tSTORED-ON")
	}
	for _, e := range list {
		nodes := fmt.Sprint(len(e.GetNodes()))
		if req.GetWide() {
			nodes = cmp.Or(strings.Join(e.GetNodes(), ","), "<none>")
		}
		used := "-"
		if len(e.GetNodes()) > 0 {
			used = duration.HumanDuration(max(0, now.Sub(time.Unix(e.GetUsedUnix(), 0))))
		}
		for _, ref := range e.GetReferences() {
			if name, digest, earlier := strings.Cut(ref, "@"); earlier && !req.GetWide() {
				ref = fmt.Sprintf("%s@%.*s", name, listedDigestLength, digest)
			}
			_, _ = fmt.Fprintf(w, "%s\t%.12s\t%.1fMB\t%.1fMB\t%s\t%s\t%s\n", ref, strings.TrimPrefix(e.GetDigest(), "sha256:"),
				float64(e.GetSize())/1e6, float64(e.GetShared())/1e6, nodes, used, storedOn(e))
		}
	}
	_ = w.Flush()
	return out.Bytes()
}

// PullImage pulls an image on the requested nodes. Each project gets it with its next apply.
func (c *imageHandler) PullImage(ctx context.Context, req *skeinv1.PullImageRequest, stream skeinv1connect.ImageServicePullImageServerStream) error {
	if err := podspec.ValidImage(req.GetReference()); err != nil {
		return backend.BadRequest("%q: %v", req.GetReference(), err)
	}
	nodes, err := c.pullNodes(req)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	pulled := false
	progress := func(p *skeinv1.ImagePull) error {
		mu.Lock()
		defer mu.Unlock()
		if p.GetDone() && p.GetError() == "" {
			pulled = true
		}
		return stream.Send(&skeinv1.PullImageResponse{Pull: p})
	}
	var wg sync.WaitGroup
	for _, node := range nodes {
		wg.Go(func() {
			if err := c.pullOn(ctx, node, req.GetReference(), progress); err != nil && ctx.Err() == nil {
				_ = progress(&skeinv1.ImagePull{Node: node, Image: req.GetReference(), Done: true, Error: c.ErrorText(ctx, err)}) // the client may have disconnected
			}
		})
	}
	wg.Wait()

	img := object.ImageOf(c.Cfg.Consensus.Store(), podspec.FamiliarImage(req.GetReference())) // the node has recorded it
	if !pulled || img == nil || !img.Spec.Registry {
		return ctx.Err()
	}
	return c.recordPull(ctx, img.Spec.Reference, allProjects, img.Spec.Digest)
}

func (c *imageHandler) pullOn(ctx context.Context, node, ref string, progress func(*skeinv1.ImagePull) error) error {
	if node == c.Cfg.Name {
		return c.Cfg.ImageManager.PullLocal(ctx, ref, progress)
	}
	stream, err := c.Cfg.Peers.Images(node).PullHere(ctx, &skeinv1.PullHereRequest{Reference: ref})
	if err != nil {
		return c.Unreachable(node, err)
	}
	defer func() { _ = stream.Close() }()
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return c.Unreachable(node, err)
		}
		if err := progress(msg.GetPull()); err != nil {
			return err
		}
	}
}

// pullNodes returns the nodes to pull on: the named ones, all ready ones, or the one with the
// lowest disk usage.
func (c *imageHandler) pullNodes(req *skeinv1.PullImageRequest) ([]string, error) {
	for _, name := range req.GetNodes() {
		if _, ok := c.Node(name); !ok {
			return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: name})
		}
	}
	if len(req.GetNodes()) > 0 {
		return req.GetNodes(), nil
	}
	var ready []string
	health := c.Cfg.Peers.Health()
	for _, row := range c.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err == nil && !n.Spec.Unschedulable && health[n.Name].State == "alive" {
			ready = append(ready, n.Name)
		}
	}
	slices.SortFunc(ready, func(a, b string) int {
		return cmp.Or(cmp.Compare(health[a].Disk, health[b].Disk), cmp.Compare(a, b))
	})
	switch {
	case len(ready) == 0:
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `check the nodes with "skein node ls"`, "no node is available to pull the image")
	case req.GetAll():
		return ready, nil
	}
	return ready[:1], nil
}

// imageUsers returns the objects that use each image. An object is listed under the image's
// reference and under each digest that the object has run. The result covers Pods and all Pod
// templates, including those of Revisions kept for rollback.
func (s *Server) imageUsers() (map[string][]string, error) {
	out := map[string][]string{}
	note := func(namespace string, spec *corev1.PodSpec, user string) {
		for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
			// The namespace's own name counts even without an Image, so that the result does not
			// depend on whether that Image has just been deleted.
			resolved := object.ResolveImage(s.Cfg.Consensus.Store(), namespace, c.Image, "")
			for _, ref := range []string{resolved, object.NamespaceImage(namespace, resolved)} {
				if !slices.Contains(out[ref], user) {
					out[ref] = append(out[ref], user)
				}
			}
			if _, digest, ok := strings.Cut(c.Image, "@"); ok {
				out[digest] = append(out[digest], user)
			}
		}
	}
	for _, k := range object.Kinds() {
		if k.PodTemplate == nil {
			continue
		}
		kind := k.Name
		for _, row := range s.Cfg.Consensus.Store().List(kind, "", "") {
			spec, err := object.PodSpec(row)
			if err != nil {
				return nil, err
			}
			user := strings.ToLower(kind) + "/" + row.Key.Name
			note(row.Key.Namespace, spec, user)
			digests, err := object.RunImages(row)
			if err != nil {
				return nil, err
			}
			for _, digest := range digests {
				out[digest] = append(out[digest], user)
			}
		}
	}
	return out, s.noteReleases(out, note)
}

// RemoveImage removes a reference from the store and from every node.
func (c *imageHandler) RemoveImage(ctx context.Context, req *skeinv1.RemoveImageRequest) (*skeinv1.RemoveImageResponse, error) {
	if !c.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	in, err := c.scopeOf(ctx, "delete", req.GetNamespace())
	if err != nil {
		return nil, err
	}
	name, err := c.expandDigest(ctx, in, req.GetReference())
	if err != nil {
		return nil, err
	}
	ref, err := c.stored(in, name)
	if err != nil {
		return nil, err
	}
	used, err := c.imageUsers()
	if err != nil {
		return nil, err
	}
	users := used[ref]
	if _, digest, earlier := strings.Cut(ref, "@"); earlier {
		users = slices.Compact(slices.Sorted(slices.Values(slices.Concat(users, used[digest]))))
	}
	if img := object.ImageOf(c.Cfg.Consensus.Store(), ref); img != nil && imagename.IsFromDocker(ref) {
		users = slices.Compact(slices.Sorted(slices.Values(used[img.Spec.Digest])))
	}
	if len(users) > 0 && !req.GetForce() {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, "first delete the objects that use the image, or remove it anyway with --force",
			"image %s is used by %s", in.name(ref), joinFirst(users, 3))
	}
	if err := c.keepAliases(ctx, ref); err != nil {
		return nil, err
	}
	known, err := c.deleteReference(ctx, ref)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.RemoveImageResponse{}
	out.Nodes, out.Silent = c.removeOnAllNodes(ctx, &skeinv1.GiveUpImagesRequest{References: []string{ref}})
	if !known && len(out.GetNodes()) == 0 && len(out.GetSilent()) == 0 {
		if in != "" {
			return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list images with "skein image ls"`, "namespace %s has no image %s", in, in.name(ref))
		}
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list images with "skein image ls"`, "no node has image %s", ref)
	}
	return out, nil
}

// listedDigestLength is that of a digest in a reference that FormatImages has shortened.
const listedDigestLength = len("sha256:") + 12

// expandDigest returns the full name of an image that FormatImages lists with a shortened digest, and
// any other name as it is.
func (c *imageHandler) expandDigest(ctx context.Context, in scope, name string) (string, error) {
	if _, digest, _ := strings.Cut(name, "@"); len(digest) != listedDigestLength {
		return name, nil
	}

	held, _ := c.heldImages(ctx)
	list, err := c.markPushed(JoinImages(held))
	if err != nil {
		return "", err
	}

	var matches []string
	for _, e := range in.filter(list) {
		matches = append(matches, slices.DeleteFunc(e.GetReferences(), func(ref string) bool { return !strings.HasPrefix(ref, name) })...)
	}
	if len(matches) != 1 {
		return "", backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list the full names with "skein image ls -o wide"`,
			"%s match %s", backend.Plural(len(matches), "image"), name)
	}
	return matches[0], nil
}

// joinFirst joins the first n items of list and counts the rest.
func joinFirst(list []string, n int) string {
	if len(list) <= n {
		return strings.Join(list, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(list[:n], ", "), len(list)-n)
}

// deleteReference deletes the Image for a reference and reports whether it existed.
func (s *Server) deleteReference(ctx context.Context, ref string) (bool, error) {
	if object.ImageOf(s.Cfg.Consensus.Store(), ref) == nil {
		return false, nil
	}
	by := s.Writer(ctx)
	if owner, _ := object.SplitImage(ref); owner != "" {
		by.Can = store.Unrestricted // the caller is authorized for the namespace, and Images are cluster-scoped
	}
	key := state.Key{Kind: object.KindImage, Name: object.ImageName(ref)}
	result, err := s.Store.Change(ctx, by, store.Options{}, store.Change{Key: key, Delete: &store.DeleteOptions{Direct: true}})
	return result.Action == store.Deleted, err
}

// PruneImages removes unused images.
func (c *imageHandler) PruneImages(ctx context.Context, req *skeinv1.PruneImagesRequest) (*skeinv1.PruneImagesResponse, error) {
	if !c.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	if req.GetOlderThanMs() < 0 {
		return nil, backend.BadRequest("the minimum age must not be negative")
	}
	used, err := c.imageUsers()
	if err != nil {
		return nil, err
	}
	removeReq := &skeinv1.GiveUpImagesRequest{All: req.GetAll(), OlderThanMs: req.GetOlderThanMs(), DryRun: req.GetDryRun()}
	for ref := range used {
		removeReq.Keep = append(removeReq.Keep, ref)
	}
	out := &skeinv1.PruneImagesResponse{}
	out.Nodes, out.Silent = c.removeOnAllNodes(ctx, removeReq)
	if req.GetDryRun() {
		return out, nil
	}
	return out, c.deletePrunedReferences(ctx, out)
}

// deletePrunedReferences deletes the Images for references that no node has any more.
func (c *imageHandler) deletePrunedReferences(ctx context.Context, pruned *skeinv1.PruneImagesResponse) error {
	if len(pruned.GetSilent()) > 0 {
		return nil // an unreachable node may still have the image
	}
	keep := map[string]bool{}
	held, unreachable := c.heldImages(ctx)
	if len(unreachable) > 0 {
		return nil
	}
	for _, e := range JoinImages(held) {
		for _, ref := range e.GetReferences() {
			keep[ref] = true
		}
	}
	for _, node := range pruned.GetNodes() {
		for _, e := range node.GetImages() {
			for _, ref := range e.GetReferences() {
				if keep[ref] {
					continue
				}
				keep[ref] = true
				if _, err := c.deleteReference(ctx, ref); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// removeOnAllNodes removes images on every node.
func (s *Server) removeOnAllNodes(ctx context.Context, req *skeinv1.GiveUpImagesRequest) (out []*skeinv1.GivenUp, unreachable []string) {
	removed, unreachable := queryNodes(ctx, s, func(ctx context.Context, node string) ([]*skeinv1.ImageEntry, error) {
		if node == s.Cfg.Name {
			return s.Cfg.ImageManager.Remove(ctx, req)
		}
		res, err := s.Cfg.Peers.Images(node).GiveUpImages(ctx, req)
		return res.GetImages(), err
	})
	for node, images := range removed {
		if len(images) > 0 {
			out = append(out, &skeinv1.GivenUp{Node: node, Images: images})
		}
	}
	slices.SortFunc(out, func(a, b *skeinv1.GivenUp) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return out, unreachable
}

// HeldImages lists this node's images for a voter.
func (p *imagePeerHandler) HeldImages(ctx context.Context, _ *skeinv1.HeldImagesRequest) (*skeinv1.HeldImagesResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	list, err := p.Cfg.ImageManager.List(ctx)
	return &skeinv1.HeldImagesResponse{Images: list}, err
}

// PullHere pulls an image on this node. The calling voter has already authorized the client.
func (p *imagePeerHandler) PullHere(ctx context.Context, req *skeinv1.PullHereRequest, stream skeinv1connect.ImagePeerServicePullHereServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	return p.Cfg.ImageManager.PullLocal(ctx, req.GetReference(), func(pull *skeinv1.ImagePull) error {
		return stream.Send(&skeinv1.PullHereResponse{Pull: pull})
	})
}

// GiveUpImages removes images at a voter's request.
func (p *imagePeerHandler) GiveUpImages(ctx context.Context, req *skeinv1.GiveUpImagesRequest) (*skeinv1.GiveUpImagesResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	list, err := p.Cfg.ImageManager.Remove(ctx, req)
	return &skeinv1.GiveUpImagesResponse{Images: list}, err
}
