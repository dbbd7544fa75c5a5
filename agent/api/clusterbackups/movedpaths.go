package clusterbackups

import (
	"cmp"
	"fmt"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// warnAboutMovedPaths names the converted paths of the backup that a project now stores elsewhere. An
// existing placement decides what the services mount, so the restored data does not reach them.
func (r *restore) warnAboutMovedPaths() error {
	for _, saved := range all[*placement.ProjectPlacement](r.objects) {
		current, err := object.PlacementOf(r.Cfg.Consensus.Store(), saved.Namespace)
		if err != nil {
			return err
		}
		if current == nil {
			continue
		}

		for _, then := range saved.Status.Volumes {
			now, converted := current.Status.VolumeOf(then.Path)
			if converted && now.Claim == then.Claim {
				continue
			}

			location := "in place on node " + current.Spec.Node
			if converted {
				location = "in persistentvolumeclaim/" + now.Claim
			}
			r.warn(`%s of project %s is not restored, because it is now %s; its services keep their current files, and the backup's are `+
				`only in persistentvolumeclaim/%s; to download them, run the restore with "-n %s --path %s:. --to DIRECTORY"`,
				then.Path, saved.Namespace, location, then.Claim, saved.Namespace, then.Claim)
			r.out.MovedPaths = append(r.out.MovedPaths, &skeinv1.MovedPath{Namespace: saved.Namespace, Path: then.Path, Claim: then.Claim})
		}
	}
	return nil
}

// inPlaceHint returns the way to run a Pod whose bind mounts are in place on a node that this cluster
// lacks, or "" for any other Pod. dataNode has its volumes, and may be "".
func (r *restore) inPlaceHint(p futurePod, dataNode string) string {
	for _, saved := range all[*placement.ProjectPlacement](r.objects) {
		_, exists := r.Node(saved.Spec.Node)
		if saved.Namespace != p.Namespace || exists || !saved.Pins(&p.Spec) {
			continue
		}

		node := cmp.Or(dataNode, "NODE")
		return fmt.Sprintf(`the backup lacks the files that were in place; put them back under their paths on %s, `+
			`and run "skein apply --in-place --node %s -p %s" in %s`, node, node, saved.Namespace, saved.Spec.Directory)
	}
	return ""
}
