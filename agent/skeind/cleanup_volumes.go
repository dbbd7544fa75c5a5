package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/api/backend"
	known "github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/volume/names"
	"github.com/skein-dev/skein/internal/storage/volumename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// listVolumesTimeout limits the request for the list of volumes.
const listVolumesTimeout = 10 * time.Second

// checkVolumes returns an error if the data directory contains the only copy of any data. The
// directory does not record whether other nodes have a replica, so checkVolumes queries the agent
// if it is running.
func checkVolumes(ctx context.Context, dataDir, socket string) error {
	dir := filepath.Join(dataDir, agent.VolumesDir)
	own, err := volume.Kept(dir)
	if errors.Is(err, volume.ErrNoDisk) {
		return nil // cleanup does not delete an unmounted disk
	}
	if err != nil {
		return err
	}
	copies, err := replication.Open(dir).Replicas()
	if err != nil {
		return err
	}
	replicas := map[string]bool{}
	for _, c := range copies {
		replicas[c.ID] = c.Number > 0
		if c.Number > 0 && isFromAnotherHistory(dataDir, c.ID) && !slices.Contains(own, c.ID) {
			own = append(own, c.ID) // its owner may not exist
		}
	}
	if len(own) == 0 && len(replicas) == 0 {
		return nil
	}
	self, volumes, err := listVolumes(ctx, dataDir, socket)
	if err != nil {
		return checkStoredState(self, dataDir, own, replicas, time.Now())
	}
	if atRisk := unreplicatedData(self, volumes, own, replicas); len(atRisk) > 0 {
		return &agent.UsageError{
			Text: fmt.Sprintf("%s contains data that exists on no other node: %s; nothing was changed", dataDir, strings.Join(atRisk, ", ")),
			Hint: "run \"skein node drain " + self + ` --move-volumes" to move the volumes that are in use, or pass --volumes to delete the data or --keep-data to keep it`,
		}
	}
	return nil
}

// isFromAnotherHistory reports whether a replica was named by another cluster, or before a recovery.
func isFromAnotherHistory(dataDir, replica string) bool {
	name, err := volumename.Read(names.ReplicaDir(filepath.Join(dataDir, agent.VolumesDir), replica))
	if err != nil {
		return false
	}

	id, err := identity.Load(bootstrap.IdentityDir(dataDir))
	return err != nil || name.Origin != volumename.Origin{Cluster: id.ClusterID(), Recoveries: id.Generation().Number}
}

// maxStateAge is the maximum age at which the stored state of a stopped agent is still trusted. The
// state of each replica is reported at least every ten minutes.
const maxStateAge = 15 * time.Minute

// checkStoredState returns an error if any data existed only on this node when the agent stopped,
// or if the agent's stored state is too old to rule that out.
func checkStoredState(self, dataDir string, own []string, replicas map[string]bool, now time.Time) error {
	const hint = "start the agent and retry, or check the replicas with \"skein volume ls\" on another node; " +
		"pass --volumes to delete the data, or --keep-data to keep it"
	var volumes []*skeinv1.VolumeInfo
	store, at, err := bootstrap.LastKnownState(dataDir)
	if err == nil {
		volumes, err = known.List(store)
	}
	if err != nil || self == "" || at.IsZero() {
		if len(own) == 0 {
			return nil // only replicas; their source nodes have the data
		}
		return &agent.UsageError{Hint: hint, Text: fmt.Sprintf("%s contains persistent volumes that may be the only copy of their data: %s; nothing was changed", dataDir, strings.Join(own, ", "))}
	}
	lastContact := fmt.Sprintf("%s ago (%s)", duration.HumanDuration(max(now.Sub(at), 0)), at.UTC().Format("2006-01-02 15:04:05 MST"))
	if atRisk := unreplicatedData(self, volumes, own, replicas); len(atRisk) > 0 {
		return &agent.UsageError{Hint: hint, Text: fmt.Sprintf("%s contains data that existed on no other node at the agent's last contact with the "+
			"cluster, %s: %s; nothing was changed", dataDir, lastContact, strings.Join(atRisk, ", "))}
	}
	if age := now.Sub(at); len(own) > 0 && (age > maxStateAge || age < -maxStateAge) {
		return &agent.UsageError{Hint: hint, Text: fmt.Sprintf("all data in %s was replicated at the agent's last contact with the cluster, but that was "+
			"%s, so these volumes may now be the only copy: %s; nothing was changed", dataDir, lastContact, strings.Join(own, ", "))}
	}
	return nil
}

// listVolumes returns this node's name and all volumes that its agent reports.
func listVolumes(ctx context.Context, dataDir, socket string) (self string, volumes []*skeinv1.VolumeInfo, err error) {
	id, err := identity.Load(bootstrap.IdentityDir(dataDir)) // read from disk: a forwarded request would report the leader's name
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, listVolumesTimeout)
	defer cancel()
	all, err := skeinv1connect.NewStorageServiceClient(dialAgent(socket)).ListVolumes(ctx, &skeinv1.ListVolumesRequest{})
	return id.Name(), all.GetVolumes(), err
}

// unreplicatedData lists the volumes and replicas whose data would be lost with this node.
func unreplicatedData(self string, volumes []*skeinv1.VolumeInfo, own []string, replicas map[string]bool) (out []string) {
	known := map[string]*skeinv1.VolumeInfo{}
	for _, v := range volumes {
		known[v.GetVolume()] = v
	}
	for _, id := range own {
		v := known[id]
		switch {
		case v == nil:
			out = append(out, id+" (unknown to the cluster)")
		case v.GetRemoving():
		case v.GetMirror() != nil:
			if !inSyncElsewhere(self, v) {
				out = append(out, v.GetNamespace()+"/"+v.GetClaim()+" (no other available node has a copy in sync)")
			}
		case v.GetNode() != self:
			replicas[id] = true // left over from before the volume moved
		default:
			if reason := replicaLag(self, v); reason != "" {
				out = append(out, v.GetNamespace()+"/"+v.GetClaim()+" ("+reason+")")
			}
		}
	}
	for id := range replicas {
		v := known[id]
		if v == nil || v.GetNode() == self || v.GetRemoving() || !replicas[id] || v.GetNodeStatus() == "" || newestRemoteReplica(self, v) != nil {
			continue
		}
		out = append(out, fmt.Sprintf("%s/%s (its node %s is %s)", v.GetNamespace(), v.GetClaim(), v.GetNode(), strings.ToLower(v.GetNodeStatus())))
	}
	slices.Sort(out)
	return out
}

// inSyncElsewhere reports whether another available node has all writes to a mirrored volume.
func inSyncElsewhere(self string, v *skeinv1.VolumeInfo) bool {
	return slices.ContainsFunc(v.GetMirror().GetCopies(), func(c *skeinv1.MirrorCopyInfo) bool {
		return c.GetNode() != self && c.GetNodeStatus() == "" && (c.GetState() == backend.CopyInSync || c.GetState() == backend.CopyPrimary && v.GetNodeStatus() == "")
	})
}

// replicaLag returns the reason why no replica has all the data of a local volume. It returns "" if
// a replica is up to date.
func replicaLag(self string, v *skeinv1.VolumeInfo) string {
	c := newestRemoteReplica(self, v)
	switch {
	case c == nil:
		return "no replica on another node"
	case v.GetUnusedSince() > 0 && c.GetAt() > v.GetUnusedSince():
		return ""
	}
	return "newer than the replica on " + c.GetNode() + "; that replica is from " + time.Unix(c.GetAt(), 0).UTC().Format("15:04:05 MST on 2006-01-02")
}

// newestRemoteReplica returns the newest complete replica on another available node, or nil.
func newestRemoteReplica(self string, v *skeinv1.VolumeInfo) (newest *skeinv1.VolumeCopyInfo) {
	for _, c := range v.GetCopies() {
		if c.GetNode() != self && c.GetNodeStatus() == "" && c.GetAt() > newest.GetAt() {
			newest = c
		}
	}
	return newest
}
