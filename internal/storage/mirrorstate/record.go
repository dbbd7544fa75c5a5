// Package mirrorstate defines the record that Raft holds for a mirrored volume, and the only ways
// in which the record may change. The leader, the nodes and the simulations share it.
package mirrorstate

import (
	"cmp"
	"errors"
	"slices"
)

// A Record says which copies of a mirrored volume are current, and which of them may be written.
// Methods never modify a Record; they return a new one.
type Record struct {
	// Generation is the number of times that the cluster had been recovered when the record was
	// last confirmed. A recovery can undo changes, so the other counters are only comparable
	// within a generation.
	Generation uint64 `json:"generation,omitempty"`
	// Revision increases with every change. Changes are compare-and-swap on it.
	Revision uint64 `json:"revision"`
	// Epoch increases whenever a primary is appointed or starts. Mirrors reject earlier epochs.
	Epoch   uint64   `json:"epoch"`
	Primary string   `json:"primary"` // image ID
	Members []Member `json:"members"`
	Size    int64    `json:"size"` // bytes; never decreases
	// Thin is true if the copies allocate space as it is written. It never changes. A mirror process
	// of release 0.4.0 would ignore it.
	Thin bool `json:"thin,omitempty"`
	// Formatted is true once the volume has a file system. It is never formatted again.
	Formatted bool `json:"formatted,omitempty"`
	// Term is the random ID with which the primary started this epoch. It is empty until then.
	Term string `json:"term,omitempty"`
	// Lost is the image of the previous primary, if it was replaced without its cooperation. It
	// stays in sync until the new primary starts, so either of them can recover the volume alone.
	Lost string `json:"lost,omitempty"`
	// Released is true if the previous primary has stopped its Pods, so that the new one need not
	// wait for their lease.
	Released bool `json:"released,omitempty"`
}

// A Member is one copy of a volume.
type Member struct {
	// Image identifies the copy. A node that becomes a member again gets a new ID.
	Image string `json:"image"`
	Node  string `json:"node"`
	// InSync is true if the copy has every write whose flush was acknowledged.
	InSync bool `json:"inSync,omitempty"`
	// Started is the latest start that the copy stored before it proposed it. Release 0.4.0 neither
	// sets nor keeps it.
	Started Start `json:"started,omitzero"`
}

// A Start is a primary's request for an epoch.
type Start struct {
	Epoch uint64 `json:"epoch"`
	// ID is random. A restored disk can request the same epoch again, but with another ID.
	ID string `json:"id"`
}

// New returns the record of a new volume. The first member is the primary.
func New(generation uint64, size int64, members ...Member) Record {
	r := Record{Generation: generation, Revision: 1, Epoch: 1, Primary: members[0].Image, Members: slices.Clone(members), Size: size}
	for i := range r.Members {
		r.Members[i].InSync = true // nothing has been written yet
	}
	return r
}

// Member returns the member with an image ID, or the zero value.
func (r Record) Member(image string) Member {
	return r.find(func(m Member) bool { return m.Image == image })
}

// On returns the member on a node, or the zero value.
func (r Record) On(node string) Member {
	return r.find(func(m Member) bool { return m.Node == node })
}

func (r Record) find(match func(Member) bool) Member {
	if i := slices.IndexFunc(r.Members, match); i >= 0 {
		return r.Members[i]
	}
	return Member{}
}

// PrimaryNode returns the node of the primary.
func (r Record) PrimaryNode() string { return r.Member(r.Primary).Node }

// InSync returns the image IDs of the members that are in sync, in the order of Members.
func (r Record) InSync() (images []string) {
	for _, m := range r.Members {
		if m.InSync {
			images = append(images, m.Image)
		}
	}
	return images
}

// IsForced reports whether Force has appointed the primary, and that has not started yet.
func (r Record) IsForced() bool {
	return r.Epoch > 1 && r.Term == "" && r.Lost == "" && !r.Released
}

// After reports whether r is newer than other.
func (r Record) After(other Record) bool {
	return cmp.Or(cmp.Compare(r.Generation, other.Generation), cmp.Compare(r.Revision, other.Revision)) > 0
}

func (r Record) next() Record {
	r.Revision++
	r.Members = slices.Clone(r.Members)
	return r
}

// A Proposal is a change that the primary requests.
type Proposal struct {
	// Generation and Revision identify the record on which the proposal is based.
	Generation uint64 `json:"generation,omitempty"`
	Revision   uint64 `json:"revision"`
	// Term starts a new epoch if it differs from the record's.
	Term      string   `json:"term"`
	InSync    []string `json:"inSync"` // image IDs
	Formatted bool     `json:"formatted,omitempty"`
	// StartID is the ID of the Start that the primary has stored for a new epoch, if any.
	StartID string `json:"startID,omitempty"`
}

// Errors of Accept.
var (
	ErrConflict = errors.New("the volume's record has changed")
	ErrInvalid  = errors.New("the node may not make this change to the volume's record")
)

// Accept applies a proposal that a node has sent.
func (r Record) Accept(node string, p Proposal) (Record, error) {
	if p.Generation != r.Generation || p.Revision != r.Revision {
		return r, ErrConflict
	}
	if node != r.PrimaryNode() || p.Term == "" || !slices.Contains(p.InSync, r.Primary) {
		return r, ErrInvalid
	}
	r = r.next()
	if p.Term != r.Term {
		r.Epoch++
		r.Term = p.Term
		r.Lost = ""
		r.Released = false
		r.recordStart(p.StartID)
	}
	for i, m := range r.Members {
		r.Members[i].InSync = slices.Contains(p.InSync, m.Image)
	}
	r.Formatted = r.Formatted || p.Formatted
	return r, nil
}

// recordStart notes the start of the present epoch in the primary's member, unless id is empty. r
// must not share its Members.
func (r *Record) recordStart(id string) {
	for i, m := range r.Members {
		if m.Image == r.Primary && id != "" {
			r.Members[i].Started = Start{Epoch: r.Epoch, ID: id}
		}
	}
}

// Promote replaces a primary that may still be running. It returns false unless the image is in
// sync.
func (r Record) Promote(image string) (Record, bool) {
	if !r.Member(image).InSync || image == r.Primary {
		return r, false
	}
	r = r.next()
	r.Epoch, r.Primary, r.Term, r.Lost, r.Released = r.Epoch+1, image, "", r.Primary, false
	return r, true
}

// HandOver replaces a primary that has stopped its Pods and unmounted the volume. It returns false
// unless the image is in sync.
func (r Record) HandOver(image string) (Record, bool) {
	r, ok := r.Promote(image)
	if ok {
		r.Lost = ""
		r.Released = true
	}
	return r, ok
}

// Force makes a member the primary although it may lack acknowledged writes. The other members get
// new image IDs, because their data no longer belongs to the volume's history. Force changes
// nothing unless the image is a member.
func (r Record) Force(image string, newID func() string) Record {
	if r.Member(image).Image == "" {
		return r
	}
	r = r.next()
	r.Epoch++
	r.Primary = image
	r.Term = ""
	r.Lost = ""
	r.Released = false
	for i, m := range r.Members {
		r.Members[i].InSync = m.Image == image
		r.Members[i].Started = Start{}
		if m.Image != image {
			r.Members[i].Image = newID()
		}
	}
	return r
}

// Add adds a member, which is not in sync. It changes nothing if the image or the node is a member.
func (r Record) Add(image, node string) Record {
	if r.Member(image).Image != "" || r.On(node).Image != "" {
		return r
	}
	r = r.next()
	r.Members = append(r.Members, Member{Image: image, Node: node})
	return r
}

// Remove removes a member other than the primary.
func (r Record) Remove(image string) Record {
	r = r.next()
	r.Members = slices.DeleteFunc(r.Members, func(m Member) bool { return m.Image == image && image != r.Primary })
	return r
}

// Grow increases the volume's size.
func (r Record) Grow(size int64) Record {
	if size <= r.Size {
		return r
	}
	r = r.next()
	r.Size = size
	return r
}

// Confirm carries the record over to a later generation of the cluster.
func (r Record) Confirm(generation uint64) Record {
	r = r.next()
	r.Generation = generation
	return r
}
