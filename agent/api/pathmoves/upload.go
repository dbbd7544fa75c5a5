package pathmoves

import (
	"context"
	"encoding/json"
	"path"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// addUploads adds an Upload to a move for each mount within a path. The node has found that their files fit.
func (p *planner) addUploads(ctx context.Context, move *inplace.Move, name string) error {
	for _, inner := range slices.Compact(slices.Sorted(slices.Values(p.pathsOf(p.project)))) {
		if !inplace.Within(inner, name) || !p.project.Status.IsOnNode(inner) {
			continue
		}
		found, err := p.readUpload(ctx, p.project, inner)
		if err != nil {
			return err
		}

		u := inplace.Upload{Path: inner, File: found.GetFile()}
		u.Secret = p.secretName(u, move.Uploads)
		move.Uploads = append(move.Uploads, u)
	}
	return nil
}

// returnUploads adds the Uploads within a path to a move back.
func (p *planner) returnUploads(ctx context.Context, move *inplace.Move, name string) error {
	if _, exists := p.Node(p.project.Spec.Node); !exists {
		return p.refuseMissingNode()
	}

	for _, u := range p.project.Status.Uploads {
		if !inplace.Within(u.Path, name) {
			continue
		}
		req := &skeinv1.InspectPathRequest{Namespace: p.project.Namespace, Path: u.Path, Back: true, Upload: true}
		if _, err := p.host(p.project.Spec.Node).inspect(ctx, req); err != nil {
			return err
		}
		move.Uploads = append(move.Uploads, u)
	}
	return nil
}

func (p *planner) secretName(u inplace.Upload, planned []inplace.Upload) string {
	isTaken := func(name string) bool {
		_, exists := p.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: p.project.Namespace, Name: name})
		return exists || slices.ContainsFunc(slices.Concat(planned, p.project.Status.Uploads), func(other inplace.Upload) bool { return other.Secret == name })
	}

	base := inplace.ClaimName(p.project.Spec.SourceOf(inplace.Volume{Path: u.Path, File: u.File}))
	name := base
	for i := 2; isTaken(name); i++ {
		name = base + "-" + strconv.Itoa(i)
	}
	return name
}

func (s *Server) readUpload(ctx context.Context, project *placement.ProjectPlacement, name string) (*skeinv1.InspectPathResponse, error) {
	found, err := s.host(project.Spec.Node).inspect(ctx, &skeinv1.InspectPathRequest{Namespace: project.Namespace, Path: name, Upload: true})
	if err == nil && len(found.GetUpload()) == 0 {
		return nil, refuse("", "cannot upload %s: %v", name, inplace.ErrNoUpload)
	}
	return found, err
}

// Upload stores the Secret of an Upload as an apply does, so that the next one meets no conflict.
func (s *Server) Upload(ctx context.Context, project *placement.ProjectPlacement, u inplace.Upload) error {
	found, err := s.readUpload(ctx, project, u.Path)
	if err != nil {
		return err
	}
	if found.GetFile() != u.File {
		return refuse("", "%s was replaced", u.Path)
	}

	text, err := json.Marshal(&corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: object.KindSecret},
		ObjectMeta: metav1.ObjectMeta{Namespace: project.Namespace, Name: u.Secret, Labels: map[string]string{release.LabelProject: project.Namespace}},
		Data:       map[string][]byte{inplace.UploadKey: found.GetUpload()},
	})
	if err != nil {
		return err
	}
	manifests, err := manifest.Parse(u.Path, text, project.Namespace)
	if err != nil {
		return err
	}
	_, err = s.Store.Apply(ctx, store.Cluster(writerName), manifests, store.ApplyOptions{Force: true})
	return err
}

// readIfSmall returns nil unless the files of a path fit in a Secret, and no container can write to them.
func (h localHost) readIfSmall(name, resolved string, written []string) *skeinv1.InspectPathResponse {
	if slices.ContainsFunc(written, func(other string) bool { return h.sharesFiles(resolved, other) }) {
		return nil
	}
	archive, isFile, err := inplace.ReadUpload(resolved, path.Base(name))
	if err != nil {
		return nil // the inspection for a claim reports any other cause than the size
	}
	return &skeinv1.InspectPathResponse{File: isFile, RealPath: resolved, Upload: archive}
}
