package localfiles

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// jobAnnotation lists the local files that a Job was created for, with one hash of each file's claim,
// path and checksum. A Job is outdated if it mounts a local file that is not listed. Deleted files do
// not count, because they stay in the volume, and a checkout may lack a directory of data.
//
// The annotation is in the Pod template, which earlier releases of the CLI keep when they apply an
// existing Job. A Job without it ran with the files that its claims have recorded. pinJobs adds it to
// the metadata of such a Job, because the template is immutable.
const jobAnnotation = "compose.skein.dev/local-files"

// JobFiles compares Jobs with the local files that they mount from claims. A nil JobFiles ignores
// those files.
type JobFiles struct {
	cluster *client.Cluster
	copies  []compose.LocalCopy
	local   map[string]Index // by claim; filled on demand
}

// NewJobFiles returns a JobFiles for the local files of a project, or nil if it has none.
func NewJobFiles(cluster *client.Cluster, copies []compose.LocalCopy) *JobFiles {
	if len(copies) == 0 {
		return nil
	}
	return newJobFiles(cluster, copies)
}

func newJobFiles(cluster *client.Cluster, copies []compose.LocalCopy) *JobFiles {
	return &JobFiles{cluster: cluster, copies: copies, local: map[string]Index{}}
}

// IsCurrent reports whether an existing Job was created for all local files that it mounts.
func (f *JobFiles) IsCurrent(ctx context.Context, job compose.Object) (bool, error) {
	if f == nil {
		return true, nil
	}

	listed, isListed := listedFiles(job)
	for claim, subPaths := range job.ClaimPaths() {
		local := fileHashes(claim, f.localIndex(ctx, claim), subPaths)
		if len(local) == 0 {
			continue
		}

		if !isListed {
			index, err := f.claimIndex(ctx, claim)
			if err != nil {
				return false, err
			}
			listed = fileHashes(claim, index, subPaths)
		}
		if slices.ContainsFunc(local, func(hash string) bool { return !slices.Contains(listed, hash) }) {
			return false, nil
		}
	}
	return true, nil
}

// Annotate returns a copy of a new Job that lists the files that its claims will have after the apply.
func (f *JobFiles) Annotate(ctx context.Context, job compose.Object) (compose.Object, error) {
	if f == nil {
		return job, nil
	}

	list, err := listFiles(job, func(claim string) (Index, error) {
		recorded, err := f.claimIndex(ctx, claim)
		index := Index{}
		maps.Copy(index, recorded)
		maps.Copy(index, f.localIndex(ctx, claim))
		return index, err
	})
	if list == "" {
		return job, err
	}
	return job.WithPodAnnotation(jobAnnotation, list), nil
}

// pinJobs lists the current files in each Job that mounts an edited claim and has no list. Otherwise
// the Job would seem to have run with the new files once the claim records them, even if the release
// ends before it replaces the Job.
func pinJobs(ctx context.Context, cluster *client.Cluster, edits []*skeinv1.LocalFiles) error {
	if len(edits) == 0 {
		return nil
	}
	jobs, err := ProjectJobs(ctx, cluster)
	if err != nil {
		return err
	}

	f := newJobFiles(cluster, nil)
	for _, edit := range edits {
		f.local[edit.GetClaim()] = edit.GetIndex()
	}

	for _, job := range jobs {
		mounts := job.ClaimPaths()
		isAffected := slices.ContainsFunc(edits, func(edit *skeinv1.LocalFiles) bool { return mounts[edit.GetClaim()] != nil })
		_, isListed := listedFiles(job)
		if isListed || !isAffected {
			continue
		}

		list, err := listFiles(job, func(claim string) (Index, error) { return f.claimIndex(ctx, claim) })
		if err != nil {
			return err
		}
		ref := &skeinv1.ObjectRef{Kind: "job", Namespace: cluster.Namespace, Name: job.Name()}
		err = annotate(ctx, cluster, ref, map[string]string{jobAnnotation: list})
		if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
			return err
		}
	}
	return nil
}

// ProjectJobs returns the Jobs of the project's services that run once.
func ProjectJobs(ctx context.Context, cluster *client.Cluster) ([]compose.Object, error) {
	selector := compose.Component + "=" + compose.Once + "," + compose.PartOf + "=" + cluster.Namespace
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "jobs", Namespace: cluster.Namespace, LabelSelector: selector, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	documents, err := output.SplitList(resp.GetDocument())
	if err != nil {
		return nil, err
	}

	jobs := make([]compose.Object, len(documents))
	for i, document := range documents {
		if err := json.Unmarshal(document, &jobs[i].Fields); err != nil {
			return nil, fmt.Errorf("decode jobs: %w", err)
		}
	}
	return jobs, nil
}

// localIndex returns nil if a claim's local files are absent, unreadable or cannot be copied. Edits
// reports the last two.
func (f *JobFiles) localIndex(ctx context.Context, claim string) Index {
	index, isCached := f.local[claim]
	i := slices.IndexFunc(f.copies, func(dir compose.LocalCopy) bool { return dir.Claim == claim })
	if isCached || i < 0 {
		return index
	}

	if state, err := Read(f.copies[i]); err == nil && !f.isBlocked(ctx, f.copies[i], state) {
		index = state.Index
	}
	f.local[claim] = index
	return index
}

func (f *JobFiles) isBlocked(ctx context.Context, dir compose.LocalCopy, local State) bool {
	recorded, exists, _ := readRecorded(ctx, f.cluster, dir.Claim) // Edits reports the error
	return exists && findObstacle(ctx, f.cluster, dir, recorded, local) != nil
}

// claimIndex returns the files that a claim has received. If that is unknown, it assumes the local
// ones, so that no Job runs again without a reason.
func (f *JobFiles) claimIndex(ctx context.Context, claim string) (Index, error) {
	recorded, exists, err := readRecorded(ctx, f.cluster, claim)
	if !exists || recorded.predatesIndex() {
		return f.localIndex(ctx, claim), err
	}
	return recorded.Index, nil
}

func listedFiles(job compose.Object) (hashes []string, ok bool) {
	list, ok := output.Field(job.Template(), "metadata", "annotations", jobAnnotation).(string)
	if !ok {
		list, ok = output.Field(job.Fields, "metadata", "annotations", jobAnnotation).(string)
	}
	return strings.Split(list, ","), ok
}

// listFiles returns the value of jobAnnotation.
func listFiles(job compose.Object, indexOf func(claim string) (Index, error)) (string, error) {
	var hashes []string
	for claim, subPaths := range job.ClaimPaths() {
		index, err := indexOf(claim)
		if err != nil {
			return "", err
		}
		hashes = append(hashes, fileHashes(claim, index, subPaths)...)
	}

	slices.Sort(hashes)
	return strings.Join(hashes, ","), nil
}

func fileHashes(claim string, index Index, subPaths []string) (hashes []string) {
	for name, sum := range index {
		if isWithin(name, subPaths) {
			hash := sha256.Sum256([]byte(claim + "/" + name + "/" + sum))
			hashes = append(hashes, base64.RawURLEncoding.EncodeToString(hash[:6]))
		}
	}
	return hashes
}
