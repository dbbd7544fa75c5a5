package images

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// annotationPushed holds the time of a tag's latest push.
	annotationPushed = "image.skein.dev/pushed"
	// annotationExpiry holds an expiryRule. Every tag of the repository has it, so that the rule
	// outlasts the removal of any of them.
	annotationExpiry = "image.skein.dev/expiry"
)

// An expiryRule selects the unused tags of a repository that are removed.
type expiryRule struct {
	Keep      int32         `json:"keep"`      // number of most recently pushed tags that stay
	OlderThan time.Duration `json:"olderThan"` // minimum time since the push
}

// A repository holds the pushed images that share a name.
type repository struct {
	tags    []*object.Image // most recently pushed first
	earlier []*object.Image // images whose tag has moved
}

// repositoryOf returns a reference without its tag and digest.
func repositoryOf(ref string) string {
	name, _, _ := strings.Cut(ref, "@")
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		return name[:colon]
	}
	return name
}

// repositories returns the pushed images by repository.
func repositories(store *state.Store) (map[string]repository, error) {
	out := map[string]repository{}
	for _, row := range store.List(object.KindImage, "", "") {
		img, err := object.Decode[object.Image](row)
		if err != nil {
			return nil, err
		}
		if img.Spec.Registry {
			continue
		}
		name := repositoryOf(img.Spec.Reference)
		r := out[name]
		if strings.Contains(img.Spec.Reference, "@") {
			r.earlier = append(r.earlier, img)
		} else {
			r.tags = append(r.tags, img)
		}
		out[name] = r
	}
	for _, r := range out {
		slices.SortFunc(r.tags, func(a, b *object.Image) int {
			return cmp.Or(pushedAt(b).Compare(pushedAt(a)), cmp.Compare(b.Spec.Reference, a.Spec.Reference))
		})
	}
	return out, nil
}

// pushedAt returns the time of a tag's latest push. It defaults to the first push.
func pushedAt(img *object.Image) time.Time {
	if at := kind.JSONAnnotation[time.Time](img, annotationPushed); at != nil {
		return *at
	}
	return img.CreationTimestamp.Time
}

// rule returns the repository's rule, or nil.
func (r repository) rule() *expiryRule {
	for _, img := range r.tags {
		if rule := kind.JSONAnnotation[expiryRule](img, annotationExpiry); rule != nil {
			return rule
		}
	}
	return nil
}

// expired returns the images that rule removes. used is the result of imageUsers.
func (r repository) expired(rule *expiryRule, used map[string][]string, now time.Time) []*object.Image {
	if rule == nil {
		return nil
	}
	kept := min(max(1, int(rule.Keep)), len(r.tags))
	return slices.DeleteFunc(slices.Concat(r.tags[kept:], r.earlier), func(img *object.Image) bool {
		return now.Sub(pushedAt(img)) < rule.OlderThan || inUse(img, used)
	})
}

func inUse(img *object.Image, used map[string][]string) bool {
	return len(used[img.Spec.Reference])+len(used[img.Spec.Digest]) > 0
}
