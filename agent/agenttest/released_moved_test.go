package agenttest

import (
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/placement"
	releasekind "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// The server has moved four projects in from Docker, and converted ./data of the project "notes".
func TestReleasedMovedServerDecodesLosslessly(t *testing.T) {
	t.Parallel()
	dataDir := t.TempDir()
	unpackArchive(t, release16.file("moved.tar.zst"), dataDir)
	store := readReleased(t, dataDir).Store

	checkLossless(t, store, []string{
		cluster.KindDockerProject, object.KindProjectPlacement, listing.KindListing, releasekind.KindHistory, object.KindVolumeState, object.KindImage,
	})

	moved, err := object.DockerProjectOf(store, "notes")
	if err != nil || moved == nil || moved.Phase != dockerproject.Moved {
		t.Errorf("the journal of notes is %+v (error %v), want a completed move", moved, err)
	}

	converted := map[string]string{}
	for _, p := range decoded[placement.ProjectPlacement](store, object.KindProjectPlacement) {
		for _, v := range p.Status.Volumes {
			converted[v.Path] = v.Claim
		}
	}
	if len(converted) != 1 || converted["/srv/stacks/notes/data"] != "dir-data" {
		t.Errorf("the converted paths are %v, want only the data of notes in the claim dir-data", converted)
	}
}
