package cache

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// A Claim is the cached form of a PersistentVolumeClaim.
type Claim struct {
	Key    state.Key
	Volume string // empty while unbound
	Alone  bool   // only one Pod at a time may use it
	Ending bool   // deleted once no Pod uses it
	Size   int64  // disk space reserved for it, in bytes; 0 if its file states no size
	Own    bool   // created for one Pod and deleted with it
	Held   bool   // a restore is replacing its data

	replicated bool // it requests a replica or a mirror
}

// A Volume is the cached form of a PersistentVolume.
type Volume struct {
	Name  string
	Node  string    // empty unless it is local to one node
	Claim state.Key // bound claim
	New   bool      // no container has been started with it
	Gone  bool      // its data is deleted or about to be
	// Removed is set if the volume's node has confirmed, during this term, that the data is
	// deleted.
	Removed bool
	// Manual is set if a user created the volume and therefore owns its files.
	Manual bool
	// MovesTo is the node that the volume is about to switch to, if any. Pods that use the volume
	// do not start until the move is complete.
	MovesTo   string
	Reverting bool // it is being returned to a snapshot, so Pods that use it do not start
	Missing   bool // its node is running but does not have the data
	Discarded bool // binds only to a claim that names it

	state *storage.VolumeState // never nil
}

// ClaimsOf returns the sorted NAMESPACE/NAME keys of the claims that a Pod spec uses.
func ClaimsOf(namespace string, spec *corev1.PodSpec) []string {
	out := podspec.Claims(spec)
	for i := range out {
		out[i] = namespace + "/" + out[i]
	}
	slices.Sort(out)
	return out
}

// ShapeIn returns the node requirements of the Pods of a template in a namespace, including their
// claims.
func ShapeIn(namespace string, spec *corev1.PodSpec) *scheduling.Shape {
	if spec.NodeName != "" {
		spec = spec.DeepCopy()
		PinToNodeName(spec)
	}
	s := ShapeOf(spec)
	s.Claims = ClaimsOf(namespace, spec)
	return s
}

// ShapeFor returns the node requirements of a Pod, including the Pod's ephemeral claims.
func ShapeFor(p *corev1.Pod) *scheduling.Shape {
	s := ShapeOf(&p.Spec)
	if why := awaited(p); why != "" {
		s.Absent = why
		s.Awaits = true
	}
	s.Claims = ClaimsOf(p.Namespace, &p.Spec)
	for i := range p.Spec.Volumes {
		if v := &p.Spec.Volumes[i]; v.Ephemeral != nil {
			s.Claims = append(s.Claims, p.Namespace+"/"+core.ClaimOf(p, v)+scheduling.OwnClaim)
		}
	}
	slices.Sort(s.Claims)
	return s
}

// Lasting returns the NAMESPACE/NAME keys of the claims that outlive the Pod.
func (p *Pod) Lasting() []string {
	if !p.Ephemeral {
		return p.Shape.Claims
	}
	return p.lasting
}

// addClaims adds the claims of the decoded Pod full to p's shape. Pods with the same owner share a
// shape, so addClaims copies the shape if the claims are ephemeral or per replica.
func (p *Pod) addClaims(full *corev1.Pod) {
	p.Ephemeral = slices.ContainsFunc(full.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil })
	lasting := ClaimsOf(full.Namespace, &full.Spec)
	p.Replica = mountopts.Replica(full.Annotations)
	if !p.Ephemeral && slices.Equal(p.Shape.Claims, lasting) {
		return
	}
	shape := *p.Shape
	shape.Claims = ShapeFor(full).Claims
	p.lasting = lasting
	p.Shape = &shape
}

// usesNewVolume reports whether a volume that outlives the Pod is recorded as never used.
func (c *Cache) usesNewVolume(p *Pod) bool {
	return slices.ContainsFunc(p.Lasting(), func(key string) bool {
		namespace, name, _ := strings.Cut(key, "/")
		claim := c.Claims[state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}]
		return claim != nil && c.Volumes[claim.Volume] != nil && c.Volumes[claim.Volume].New
	})
}

func (c *Cache) putClaim(row *state.Row) error {
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return err
	}

	delete(c.inventory.unbound, row.Key)
	if claim.DeletionTimestamp == nil && storage.Unbound(claim, c.inventory.Volumes[claim.Spec.VolumeName]) {
		c.inventory.unbound[row.Key] = claim
	}
	out := &Claim{
		Key: row.Key, Volume: claim.Spec.VolumeName, Ending: claim.DeletionTimestamp != nil, Own: core.IsEphemeralClaim(claim),
		Alone:      slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod),
		Held:       claim.Annotations[backup.AnnotationRestoring] != "",
		Size:       storage.ReservedBytes(claim),
		replicated: storage.DesiredReplicas(claim) > 0,
	}
	c.Claims[row.Key] = out
	c.syncClaim(row.Key)
	return nil
}

func (c *Cache) putVolume(row *state.Row) error {
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return err
	}
	c.setVolume(v)
	return nil
}

func (c *Cache) putVolumeState(row *state.Row) error {
	s, err := object.Decode[storage.VolumeState](row)
	if err != nil {
		return err
	}
	c.volumeStates[s.Name] = s
	if v := c.inventory.Volumes[s.Name]; v != nil {
		c.setVolume(v)
	}
	return nil
}

func (c *Cache) setVolume(v *corev1.PersistentVolume) {
	s := c.volumeStates[v.Name]
	if s == nil || s.VolumeUID != v.UID {
		s = &storage.VolumeState{}
	}
	out := &Volume{Missing: s.Missing(), Name: v.Name, Node: storage.VolumeNode(v), New: storage.OwnershipOf(v).New, Gone: v.DeletionTimestamp != nil, Discarded: storage.Discarded(v)}
	if s.Move != nil && s.Move.Stopping {
		out.MovesTo = s.Move.To
	}
	out.Reverting = s.Reverting()
	if ref := v.Spec.ClaimRef; ref != nil {
		out.Claim = state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: ref.Namespace, Name: ref.Name}
	}
	out.Manual = storage.IsManual(v)
	out.state = s
	if old := c.Volumes[v.Name]; out.MovesTo != "" || old != nil && old.Node != out.Node {
		c.LastOutage = time.Now()
	}
	c.Volumes[v.Name] = out
	c.inventory.Volumes[v.Name] = v
	c.syncShares(v.Name)
	c.syncClaim(out.Claim)
	c.syncUnbound()
}

// NoteRemoved records that a volume's node has deleted its data.
func (c *Cache) NoteRemoved(name string) {
	c.Lock()
	defer c.Unlock()
	if v := c.Volumes[name]; v != nil && v.Gone {
		v.Removed = true
	}
}

// IsRemoved reports whether a volume's node has deleted its data.
func (c *Cache) IsRemoved(name string) bool {
	c.Lock()
	defer c.Unlock()
	v := c.Volumes[name]
	return v != nil && v.Removed
}

func (c *Cache) removeVolume(name string) {
	if v := c.Volumes[name]; v != nil {
		if pv := c.inventory.Volumes[name]; storage.IsManaged(pv) {
			c.View.Disks.Put(pv.Spec.CSI.VolumeHandle)
		}
		delete(c.Volumes, name)
		delete(c.inventory.Volumes, name)
		c.syncClaim(v.Claim)
		c.syncUnbound()
	}
}

// retainedVolume returns the volume retained from an earlier claim with the same name, or nil.
func (c *Cache) retainedVolume(key state.Key) *Volume {
	for _, v := range c.Volumes {
		if v.Claim == key && !v.Manual && !v.Gone && !v.Discarded {
			return v
		}
	}
	return nil
}

// syncClaim updates the view with the location of a claim's data.
func (c *Cache) syncClaim(key state.Key) {
	c.VolumeGeneration++
	name := key.Namespace + "/" + key.Name
	claim := c.Claims[key]
	if claim == nil || claim.Own {
		c.View.RemoveClaim(name)
	}
	if claim == nil || !claim.Own {
		c.View.RemoveClaim(name + scheduling.OwnClaim)
	}
	if claim == nil {
		return
	}
	c.syncShares(claim.Volume)
	if claim.Own {
		name += scheduling.OwnClaim
	}
	entry := scheduling.Claim{Exclusive: claim.Alone}
	if unbound := c.inventory.unbound[key]; claim.Ending {
		entry.Waits = "is being deleted"
	} else if unbound != nil {
		if v := c.retainedVolume(key); v != nil && claim.Volume == "" && !c.inventory.SkipsRetained(unbound) {
			entry.Waits = "is about to be rebound to retained volume " + v.Name
		} else {
			entry = c.unboundClaimView(unbound)
			entry.Exclusive = claim.Alone
		}
	} else {
		switch v := c.Volumes[claim.Volume]; {
		case v == nil:
			entry.Waits = "refers to persistentvolume " + claim.Volume + ", which does not exist"
		case v.Claim != key:
			entry.Waits = "refers to persistentvolume " + claim.Volume + ", which belongs to " + v.Claim.Namespace + "/" + v.Claim.Name
		case v.Gone && !v.Manual:
			entry.Waits = "refers to persistentvolume " + claim.Volume + ", whose data was deleted"
		case storage.Remote(&c.inventory.Volumes[v.Name].Spec) != "":
			entry.Waits = "is on persistentvolume " + v.Name + ": no node has a driver for " + storage.Remote(&c.inventory.Volumes[v.Name].Spec) + "; to get a built-in volume, use a ReadWriteOnce claim that does not name that volume"
		case v.Missing:
			entry.Waits = "is missing its data on node " + v.Node
		case v.Reverting:
			entry.Waits = "is being reverted to a snapshot"
		case v.MovesTo != "" && v.MovesTo == v.Node:
			entry.Waits = "is being converted on " + v.Node
		case v.MovesTo != "":
			entry.Waits = "is being moved from " + v.Node + " to " + v.MovesTo
		case v.awaitsReservation() != "":
			entry.Waits = v.awaitsReservation()
		case v.Node == "":
			entry.Reach = reachOf(c.inventory.Volumes[v.Name])
		default:
			entry.Node = v.Node
		}
	}
	if claim.Held && !claim.Ending {
		entry.Waits = "is being restored from a backup"
	}
	c.View.PutClaim(name, entry)
}
