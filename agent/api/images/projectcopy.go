package images

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DeletableRepositories returns the shared repositories of the named images. It returns none unless the
// caller may delete shared images. The images that any other caller pushes belong to a namespace.
func (s *Server) DeletableRepositories(ctx context.Context, names []string) ([]string, error) {
	if !s.Allowed(ctx, authz.Action("delete", authz.APIGroup, "images")) {
		return nil, nil
	}

	var out []string
	for _, name := range names {
		ref, err := s.Cfg.ImageManager.Familiar(name)
		if err != nil {
			return nil, backend.BadRequest("%v", err)
		}
		out = append(out, repositoryOf(ref))
	}

	return out, nil
}

// RemoveProjectImages removes the images of a namespace that has no workloads, and those in the shared
// repositories that nothing uses. A node that is down keeps its files until it collects unused images.
func (s *Server) RemoveProjectImages(ctx context.Context, namespace string, shared []string) error {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()

	used, err := s.imageUsers()
	if err != nil {
		return err
	}

	for _, row := range s.Cfg.Consensus.Store().List(object.KindImage, "", "") {
		img, err := object.Decode[object.Image](row)
		if err != nil {
			return err
		}

		ref := img.Spec.Reference
		owner, _ := object.SplitImage(ref)
		earlierInUse := strings.Contains(ref, "@") && inUse(img, used)
		built := slices.Contains(shared, repositoryOf(ref)) && !earlierInUse
		if owner != namespace && !built || len(used[ref]) > 0 || s.expiry.pushing[ref] > 0 {
			continue
		}

		if err := s.keepAliases(ctx, ref); err != nil {
			return err
		}
		if err := s.editImage(ctx, ref, store.Change{Delete: &store.DeleteOptions{Direct: true}}); err != nil {
			return fmt.Errorf("remove image %s: %w", ref, err)
		}
		s.removeOnAllNodes(ctx, &skeinv1.GiveUpImagesRequest{References: []string{ref}})
	}

	return nil
}
