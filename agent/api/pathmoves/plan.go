package pathmoves

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A planner checks a request, and describes its move.
type planner struct {
	*Server
	project *placement.ProjectPlacement
	back    bool
	// users has the workloads of all namespaces, and the Pods without a controller.
	users []object.Object
}

func templateOf(obj object.Object) kind.PodTemplate {
	template, _ := object.PodTemplateOf(obj)
	return template
}

func nameOf(obj object.Object) string { return object.KindOf(obj).Singular + "/" + obj.GetName() }

// plan returns the move that a request needs. It changes nothing.
func (s *Server) plan(ctx context.Context, project *placement.ProjectPlacement, req *skeinv1.MovePathsRequest) (*inplace.Move, error) {
	p := &planner{Server: s, project: project, back: req.GetBack()}
	if err := p.readUsers(); err != nil {
		return nil, err
	}
	selected, err := p.selectPaths(req.GetPaths())
	if err != nil {
		return nil, err
	}

	move := &inplace.Move{ID: req.GetId(), Back: p.back, Phase: inplace.Syncing}
	add := p.add
	if p.back {
		move.Phase = inplace.Copying
		add = p.addBack
	}
	for _, name := range selected {
		if err := add(ctx, move, name, selected); err != nil {
			return nil, err
		}
	}

	if len(move.Paths()) == 0 {
		move.Phase = inplace.Finishing // it still converts or moves the other claims
	}
	if err := p.checkRoom(move); err != nil {
		return nil, err
	}
	p.planClaims(move, selected)
	return move, nil
}

// add adds one of the selected paths to a move into claims, unless it is converted.
func (p *planner) add(ctx context.Context, move *inplace.Move, name string, selected []string) error {
	if !p.project.Status.IsOnNode(name) {
		return nil
	}

	v := inplace.Volume{Path: name}
	found, err := p.inspect(ctx, &v, selected)
	if err != nil {
		return err
	}
	if len(found.GetUpload()) > 0 {
		return p.addUploads(ctx, move, name)
	}

	v.File = found.GetFile()
	v.Bytes = found.GetBytes()
	v.Claim = p.claimName(v, move.Volumes)
	move.Volumes = append(move.Volumes, v)
	return nil
}

// addBack is like add for a move back.
func (p *planner) addBack(ctx context.Context, move *inplace.Move, name string, selected []string) error {
	if _, uploaded := p.project.Status.UploadOf(name); uploaded {
		return p.returnUploads(ctx, move, name)
	}
	v, converted := p.project.Status.VolumeOf(name)
	if !converted {
		return nil
	}

	found, err := p.inspect(ctx, &v, selected)
	if err != nil {
		return err
	}
	if err := p.measureClaim(ctx, &v, found.GetFreeBytes()); err != nil {
		return err
	}
	move.Volumes = append(move.Volumes, v)
	return nil
}

func (p *planner) readUsers() (err error) {
	p.users, err = object.Workloads(p.Cfg.Consensus.Store(), "")
	if err != nil {
		return err
	}

	pods, err := p.Pods("", "", nil)
	for _, pod := range pods {
		if len(pod.OwnerReferences) == 0 && !core.PodFinished(pod) {
			p.users = append(p.users, pod)
		}
	}
	return err
}

// hasEnded reports whether a workload will start no more containers.
func hasEnded(obj object.Object) bool {
	ended := object.KindOf(obj).Ended
	return ended != nil && ended(obj)
}

// pathsOf returns the paths that the workloads of a project mount, wherever their data is. For a project
// that is down, it returns those that it may mount.
func (p *planner) pathsOf(project *placement.ProjectPlacement) (paths []string) {
	isUp := false
	for _, obj := range p.users {
		if _, placed := placement.MountsOf(templateOf(obj)); placed && obj.GetNamespace() == project.Namespace {
			isUp = true
			paths = append(paths, placement.Paths(templateOf(obj))...)
		}
	}

	if !isUp {
		for _, entry := range project.Spec.Paths {
			paths = append(paths, entry.Path)
		}
	}
	return paths
}

// selectPaths returns the sorted paths that the requested ones stand for. None is below another.
func (p *planner) selectPaths(requested []string) (selected []string, _ error) {
	spec := &p.project.Spec
	candidates := p.pathsOf(p.project)
	for _, v := range p.project.Status.Volumes {
		candidates = append(candidates, v.Path)
	}
	for _, u := range p.project.Status.Uploads {
		candidates = append(candidates, u.Path)
	}
	slices.Sort(candidates)
	candidates = slices.Compact(candidates)

	for _, name := range requested {
		if v, converted := p.project.Status.VolumeOf(name); converted && v.Path != name {
			return nil, refuse("name "+v.Path+" instead", "%s is a part of %s, which is in persistentvolumeclaim/%s", name, v.Path, v.Claim)
		}

		// A directory stands only for the project's own files, so that a wide one renames nothing else.
		matches := slices.DeleteFunc(slices.Clone(candidates), func(other string) bool {
			isOwn := p.back || inplace.Within(other, spec.Directory)
			return other != name && (!isOwn || !inplace.Within(other, name))
		})
		if len(matches) == 0 {
			return nil, refuse("its paths are: "+cmp.Or(strings.Join(candidates, ", "), "none"), "project %s does not mount %s", p.project.Namespace, name)
		}
		selected = append(selected, matches...)
	}

	slices.Sort(selected)
	all := slices.Compact(selected)
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		return slices.ContainsFunc(all, func(other string) bool { return other != name && inplace.Within(name, other) })
	}), nil
}

// checkUsers refuses a path whose users in the project could not follow its data.
func (p *planner) checkUsers(v inplace.Volume) error {
	for _, other := range p.project.Status.Volumes {
		if other.Path != v.Path && inplace.Within(other.Path, v.Path) {
			return refuse(`first move that back with "`+inplace.ReturnCommand(p.project.Namespace, other.Path)+`"`,
				"%s contains %s, which is in persistentvolumeclaim/%s", v.Path, other.Path, other.Claim)
		}
	}
	if err := p.checkOutermost(v.Path); err != nil {
		return err
	}
	if p.back && p.VolumeOf(p.project.Namespace, v.Claim) == nil {
		return refuse(fmt.Sprintf(`recover it with "skein volume undelete %s -n %s"`, v.Claim, p.project.Namespace),
			"persistentvolumeclaim/%s, which had the data of %s, has no volume", v.Claim, v.Path)
	}

	for _, obj := range p.users {
		if obj.GetNamespace() != p.project.Namespace || hasEnded(obj) {
			continue
		}
		if err := checkUser(obj, v); err != nil {
			return err
		}
	}
	return nil
}

// checkOutermost refuses a path below another mount of the project, if that could be converted instead.
// The node refuses those below any other mount.
func (p *planner) checkOutermost(name string) error {
	if p.back {
		return nil
	}

	spec := &p.project.Spec
	for _, outer := range slices.Sorted(slices.Values(p.pathsOf(p.project))) {
		isData := !inplace.BelongsToHost(outer, spec.Directory) && !inplace.Within(spec.Directory, outer)
		if isData && outer != name && inplace.Within(name, outer) {
			return refuse(`convert that with "`+inplace.MirrorCommand(p.project.Namespace, outer)+`"`,
				"project %s also mounts %s, which includes %s", p.project.Namespace, outer, name)
		}
	}
	return nil
}

func checkUser(obj object.Object, v inplace.Volume) error {
	template := templateOf(obj)
	mounts, _ := placement.MountsOf(template)
	for i := range template.Spec.Volumes {
		source := &template.Spec.Volumes[i]
		if !placement.Uses(source, v) {
			continue
		}

		d, isDeployment := obj.(*appsv1.Deployment)
		runsOnce := object.KindOf(obj).Pods.Serve != kind.Yes && object.KindOf(obj).Runs == nil
		_, isPod := obj.(*corev1.Pod)
		isGlobal := object.KindOf(obj).OnDrain == kind.DrainLeaves
		switch {
		case isPod || runsOnce:
			return refuse("wait until it has finished, or delete it", "%s is using %s", nameOf(obj), v.Path)
		case mounts.Paths[source.Name] == "":
			return refuse("remove that mount first", "%s uses the data of %s, but not through a bind mount of the Compose file", nameOf(obj), v.Path)
		case isGlobal && source.HostPath != nil:
			return refuse(`first remove "mode: global" from the service`, "%s would run on every node, but a volume is on only one at a time", nameOf(obj))
		case isDeployment && d.Spec.Paused:
			return refuse(fmt.Sprintf(`run "skein rollout resume %s -n %s"`, nameOf(obj), d.Namespace), "%s is paused", nameOf(obj))
		case isDeployment && d.Annotations[object.AnnotationRollbackTarget] != "":
			return refuse("first apply a version that works", "%s was rolled back, and a change of its mounts would start the failed version again", nameOf(obj))
		}
	}
	return nil
}

func (p *planner) refuseMissingNode() error {
	hint := `put the project's directory on another node, and run "skein apply --in-place --node NAME -p ` + p.project.Namespace + `" in it`
	return refuse(hint, "project %s is placed on node %s, which is not in this cluster", p.project.Namespace, p.project.Spec.Node)
}

// inspect checks the users of a path, has the node check its files, and sets v.Aside.
func (p *planner) inspect(ctx context.Context, v *inplace.Volume, selected []string) (*skeinv1.InspectPathResponse, error) {
	if err := p.checkUsers(*v); err != nil {
		return nil, err
	}
	node := p.project.Spec.Node
	if _, exists := p.Node(node); !exists {
		return nil, p.refuseMissingNode()
	}

	others, written, err := p.otherMounts(v.Path)
	if err != nil {
		return nil, err
	}
	for _, name := range selected { // two links may lead to one directory
		if name != v.Path {
			others[name] = "project " + p.project.Namespace
		}
	}

	found, err := p.host(node).inspect(ctx, &skeinv1.InspectPathRequest{
		Namespace: p.project.Namespace, Path: v.Path, Others: others, Back: p.back, Upload: !p.back, Written: written,
	})
	if err != nil {
		return nil, err
	}
	v.Aside = inplace.AsideName(found.GetRealPath(), p.back, p.Cfg.Now())
	return found, nil
}

// measureClaim sets the size of a volume that moves back, and refuses one that cannot fit beside its path.
func (p *planner) measureClaim(ctx context.Context, v *inplace.Volume, free int64) (err error) {
	pv := p.VolumeOf(p.project.Namespace, v.Claim)
	if pv == nil {
		return refuse("", "persistentvolumeclaim/%s was deleted", v.Claim)
	}
	if mirror := p.MirrorOf(pv); mirror != nil && mirror.PrimaryResults().Affected.AffectsData() {
		return refuseDamage(p.project.Namespace, *v, mirror.PrimaryResults().Affected)
	}

	v.Bytes, err = p.Volumes.UsedBytes(ctx, pv)
	if err != nil {
		return err
	}

	if free < v.Bytes {
		return refuse("free up disk space", "the copy needs %s, but node %s has %s free for %s",
			bytesize.BinaryWithUnit(v.Bytes), p.project.Spec.Node, bytesize.BinaryWithUnit(free), v.Path)
	}
	return nil
}

// refuseDamage keeps damaged data in its volume. A host path has no checksums, so the damage would pass
// for good data.
func refuseDamage(namespace string, v inplace.Volume, report damage.Report) error {
	return refuse(damage.Hint(namespace, v.Claim), "persistentvolumeclaim/%s has %s, which %s would hide", v.Claim, report.Summary(), v.Path)
}

// otherMounts returns the host paths that may be mounted on the project's node, with their users. It omits
// the project's own mounts within name. written has all paths that may be mounted for writing.
func (p *planner) otherMounts(name string) (others map[string]string, written []string, _ error) {
	node := p.project.Spec.Node
	store := p.Cfg.Consensus.Store()
	others = map[string]string{}
	add := func(namespace, other, user string, readOnly bool) {
		other = path.Clean(other)
		if !readOnly {
			written = append(written, other)
		}
		if namespace != p.project.Namespace || !inplace.Within(other, name) {
			others[other] = user
		}
	}

	for _, obj := range p.users {
		spec := templateOf(obj).Spec
		if hasEnded(obj) || cmp.Or(spec.NodeName, spec.NodeSelector[corev1.LabelHostname], node) != node {
			continue
		}
		for _, v := range spec.Volumes {
			if v.HostPath != nil {
				add(obj.GetNamespace(), v.HostPath.Path, nameOf(obj)+" in namespace "+obj.GetNamespace(), placement.Request(templateOf(obj), &v).ReadOnly)
			}
		}
	}

	placements, err := object.PlacementsOn(store, node)
	if err != nil {
		return nil, nil, err
	}
	for _, project := range placements {
		for _, other := range p.pathsOf(project) {
			if _, converted := project.Status.VolumeOf(other); !converted { // each apply reads an upload
				add(project.Namespace, other, "project "+project.Namespace, !project.Spec.Allows(inplace.Path{Path: other}))
			}
		}
	}

	for _, row := range store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		switch {
		case err != nil:
			return nil, nil, err
		case cmp.Or(storage.VolumeNode(pv), node) != node:
		case pv.Spec.HostPath != nil:
			add("", pv.Spec.HostPath.Path, nameOf(pv), false)
		case pv.Spec.Local != nil:
			add("", pv.Spec.Local.Path, nameOf(pv), false)
		}
	}
	return others, written, nil
}

// checkRoom refuses a move whose copy cannot fit, before any service stops. A copy in the node's headroom
// would remain a directory.
func (p *planner) checkRoom(move *inplace.Move) error {
	if p.back || p.Cfg.DiskUsage == nil {
		return nil
	}
	var needed int64
	for _, v := range move.Volumes {
		needed += v.Bytes
	}

	node := p.project.Spec.Node
	usage, reported := p.Cfg.DiskUsage(node)
	if !reported || usage.Size == 0 {
		return nil
	}

	free := max(0, usage.Free-headroom.ForReservations(usage.Size))
	if free < needed {
		return refuse("free up disk space; the old files stay until you delete them",
			"the copy needs %s, but node %s has %s free before its disk is %d%% full",
			bytesize.BinaryWithUnit(needed), node, bytesize.BinaryWithUnit(free), 100-headroom.ForReservations(100))
	}
	return nil
}

// claimName returns a name that no claim has, and that no retained volume would be given back to.
func (p *planner) claimName(v inplace.Volume, planned []inplace.Volume) string {
	base := inplace.ClaimName(p.project.Spec.SourceOf(v))

	store := p.Cfg.Consensus.Store()
	taken := map[string]bool{}
	for _, other := range slices.Concat(planned, p.project.Status.Volumes) {
		taken[other.Claim] = true
	}
	for _, row := range store.List(object.KindPersistentVolumeClaim, p.project.Namespace, "") {
		taken[row.Key.Name] = true
	}
	for _, row := range store.List(object.KindPersistentVolume, "", "") {
		if pv, err := object.Decode[corev1.PersistentVolume](row); err == nil && pv.Spec.ClaimRef != nil {
			claim := backend.ClaimOf(pv)
			taken[claim.Name] = taken[claim.Name] || claim.Namespace == p.project.Namespace
		}
	}

	name := base
	for i := 2; taken[name]; i++ {
		name = base + "-" + strconv.Itoa(i)
	}
	return name
}

// planClaims lists the claims of the services that a move frees from the node, or ties to it.
func (p *planner) planClaims(move *inplace.Move, selected []string) {
	after := p.project.DeepCopyObject().(*placement.ProjectPlacement)
	after.Status.Record(move)

	claims := map[string]bool{}
	for _, obj := range p.users {
		template := templateOf(obj)
		isSelected := func(name string) bool {
			return slices.ContainsFunc(selected, func(dir string) bool { return inplace.Within(name, dir) })
		}
		if obj.GetNamespace() != after.Namespace || !slices.ContainsFunc(placement.Paths(template), isSelected) {
			continue
		}

		remaining := slices.DeleteFunc(placement.Paths(template), func(name string) bool { return !after.Status.IsOnNode(name) })
		if !p.back && len(remaining) > 0 {
			move.Notes = append(move.Notes, fmt.Sprintf("service %s cannot fail over, because it still mounts %s",
				template.Meta.Labels[release.LabelService], strings.Join(remaining, ", ")))
			continue
		}

		spec := *template.Spec
		template.Spec = &spec
		after.Apply(template)
		for _, name := range podspec.Claims(&spec) {
			claims[name] = true
		}
	}

	for _, v := range after.Status.Volumes {
		claims[v.Claim] = claims[v.Claim] || !p.back && slices.Contains(selected, v.Path)
	}
	for name, included := range claims {
		if included {
			move.Claims = append(move.Claims, name)
		}
	}
	slices.Sort(move.Claims)
}

// checkIdle refuses a move while a release, a trial or an undo changes the project, or while Docker may
// start it. It returns the operations that fail a transaction if one of those has begun since.
func checkIdle(store *state.Store, namespace string) ([]*logv1.Op, error) {
	linkKey := object.DockerProjectKey(namespace)
	var linkVersion uint64
	if row, exists := store.Get(linkKey); exists {
		linkVersion = row.Version
	}
	if err := checkNotInDocker(store, namespace); err != nil {
		return nil, err
	}

	key := object.ProjectHistoryKey(namespace)
	h, err := object.ReadHistory(store, key)
	if err != nil {
		return nil, err
	}
	if h.Run.Active() || h.Trial.Active() || h.Undo != nil {
		return nil, refuse(`try again when it has ended; "skein status" shows its progress`, "a release or an undo of project %s is running", namespace)
	}
	return []*logv1.Op{object.Check(key, object.Version(h)), object.Check(linkKey, linkVersion)}, nil
}

// checkNotInDocker keeps the paths of a project that is in Docker, or that may still return there. Docker
// would start it on an empty or outdated directory.
func checkNotInDocker(store *state.Store, namespace string) error {
	link, err := object.DockerProjectOf(store, namespace)
	if link == nil {
		return err
	}

	if reason, hint := link.Refusal(); reason != "" {
		return refuse(hint, "%s", reason)
	}
	if link.Phase.Moving() {
		return refuse(`if it was interrupted, continue it with "`+link.ContinueCommand()+`"`, "%s has not finished", link.Move())
	}
	return nil
}
