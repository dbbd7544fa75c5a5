package images

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
)

// A namespace's own image hides the shared image of the same name. If CI pushes with the namespace's
// token and an administrator pushes too, the administrator's image would never run. The namespace's
// tag therefore moves to the shared image when the administrator pushes it in that namespace, or
// deploys there afterwards. The tags of other namespaces stay, because the same name may mean an
// unrelated program there.

// ownImage returns the image of a namespace that has the name ref of a pushed image, and that shared
// image. It returns nil for both if there is no such pair.
func (s *Server) ownImage(namespace, ref string) (own, shared *object.Image) {
	rows := s.Cfg.Consensus.Store()
	own = object.ImageOf(rows, object.NamespaceImage(namespace, ref))
	shared = object.ImageOf(rows, ref)
	if own == nil || shared == nil || shared.Spec.Registry {
		return nil, nil
	}
	return own, shared
}

// hidingImage is like ownImage, but requires that the images differ.
func (s *Server) hidingImage(namespace, ref string) (own, shared *object.Image) {
	own, shared = s.ownImage(namespace, ref)
	if own == nil || own.Spec.Digest == shared.Spec.Digest {
		return nil, nil
	}
	return own, shared
}

// outdatedImage is like hidingImage, but also requires that the shared image was pushed more recently,
// not by another project's apply, and that the caller may push such images.
func (s *Server) outdatedImage(ctx context.Context, namespace, ref string) (own, shared *object.Image) {
	own, shared = s.hidingImage(namespace, ref)
	if own == nil || builtForOther(shared, namespace) {
		return nil, nil
	}
	if !pushedAt(shared).After(pushedAt(own)) || !s.Allowed(ctx, authz.Action("create", authz.APIGroup, "images")) {
		return nil, nil
	}
	return own, shared
}

// supersede moves the tag of own to the shared image, unless another push has moved it meanwhile.
func (s *Server) supersede(ctx context.Context, own, shared *object.Image) error {
	spec := shared.Spec
	spec.Reference = own.Spec.Reference

	_, err := s.putImage(ctx, spec, func(existing object.ImageSpec) bool { return existing.Digest == own.Spec.Digest })
	if err == nil {
		err = s.recordPush(ctx, spec.Reference, "")
	}
	if err != nil {
		return fmt.Errorf("tag image %s: %w", spec.Reference, err)
	}
	return nil
}

// shareWith makes namespace use the shared images that have just been pushed in it. It returns a
// warning for each image that stays hidden in other namespaces.
func (s *Server) shareWith(ctx context.Context, namespace string, refs []string) (warnings []string, _ error) {
	for _, ref := range refs {
		// The push of an unchanged image counts too, because it overrides an undo.
		if own, shared := s.ownImage(namespace, ref); own != nil {
			if err := s.supersede(ctx, own, shared); err != nil {
				return nil, err
			}
		}

		var hiding []string
		for _, row := range s.Cfg.Consensus.Store().List(object.KindNamespace, "", "") {
			if own, shared := s.hidingImage(row.Key.Name, ref); own != nil && !builtForOther(shared, row.Key.Name) {
				hiding = append(hiding, row.Key.Name)
			}
		}
		if len(hiding) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s is hidden by an image of the same name in namespace %s, "+
				"until you apply a Compose file there or repeat the push with -n", ref, joinFirst(hiding, 3)))
		}
	}
	return warnings, nil
}
