package compose

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// An UpdateRule is a tag that the project follows.
type UpdateRule struct {
	autoupdate.Rule
	At string
}

// An imageUser is a service with its own update options.
type imageUser struct {
	types.ServiceConfig
	options updateOptions
}

// planUpdates turns the update options into one rule for each reference.
func (c *converter) planUpdates() {
	c.out.Trial = c.readTrialOptions()
	file := c.readUpdateOptions(c.project.Extensions)

	users := map[string][]imageUser{}
	hasMode := file.mode != ""
	for _, s := range c.allServices() {
		own := c.readUpdateOptions(s.Extensions, "services", s.Name)
		hasMode = hasMode || own.mode != ""
		if own.at != "" && own.mode == "" && file.mode == "" {
			c.warnMissingMode(own.at)
		}
		if _, active := c.project.Services[s.Name]; active {
			if own.mode == "" {
				own.mode = c.modeFromLabels(s, file.mode)
			}
			reference := NormalizeImage(s.Image)
			users[reference] = append(users[reference], imageUser{s, own})
		}
	}
	if file.at != "" && !hasMode {
		c.warnMissingMode(file.at)
	}

	for _, reference := range sortedKeys(users) {
		c.addUpdateRule(users[reference], file)
	}
	c.warnUpdateCaveats()
}

// modeFromLabels returns the mode to which Watchtower's labels lower the file's for a service, or "".
func (c *converter) modeFromLabels(s types.ServiceConfig, file autoupdate.Mode) autoupdate.Mode {
	limit, label := autoupdate.LabelLimit(s.Labels)
	if limit == "" || file == "" || file == autoupdate.Off || file == limit {
		return ""
	}

	c.warn(c.sources.at("services", s.Name, "labels"),
		`%s is not updated automatically, because it has Watchtower's label %s; to accept that, set "x-skein: {update: %s}" on the service`, s.Name, label, limit)
	return limit
}

// warnUpdateCaveats reports the rules that may bring fewer updates than the file suggests.
func (c *converter) warnUpdateCaveats() {
	reported := map[string]bool{}
	for _, rule := range c.out.Updates {
		for _, caveat := range rule.Caveats(c.volumePaths(rule.Services)) {
			if !reported[caveat] {
				c.warn(rule.At, "%s", caveat)
			}
			reported[caveat] = true
		}
	}
}

// volumePaths returns the paths at which services or their images have volumes.
func (c *converter) volumePaths(services []string) (paths []string) {
	for _, name := range services {
		s := c.project.Services[name]
		for _, volume := range s.Volumes {
			paths = append(paths, path.Clean(volume.Target))
		}
		if image := c.image(s); image != nil {
			paths = append(paths, image.Volumes...)
		}
	}
	return paths
}

func (c *converter) warnMissingMode(at string) {
	c.warn(at, `%s.%s turns on no updates; add "mode: auto" or "mode: notify"`, extensionKey, updateKey)
}

// addUpdateRule adds the rule for the services that share an image, if any of them requests updates.
func (c *converter) addUpdateRule(users []imageUser, file updateOptions) {
	withMode := func(mode autoupdate.Mode) *imageUser {
		if i := slices.IndexFunc(users, func(u imageUser) bool { return cmp.Or(u.options.mode, file.mode) == mode }); i >= 0 {
			return &users[i]
		}
		return nil
	}
	first := cmp.Or(withMode(autoupdate.Auto), withMode(autoupdate.Notify))
	if first == nil {
		return
	}

	at := cmp.Or(first.options.at, c.sources.at("services", first.Name, "image"))
	if reason := whyNoUpdates(users); reason != "" {
		c.warn(at, `%s gets no updates, because %s; to accept that, set "x-skein: {update: off}" on the service`, first.Name, reason)
		return
	}

	mode := cmp.Or(first.options.mode, file.mode)
	if other := cmp.Or(withMode(autoupdate.Off), withMode(autoupdate.Notify)); other != nil && mode == autoupdate.Auto {
		mode = autoupdate.Notify
		c.warn(at, "updates of %s are only reported, because %s uses the same image without update: auto", first.Name, other.Name)
	}

	own := c.sharedUpdateOptions(users)
	rule := autoupdate.Rule{
		Reference: first.Image,
		Mode:      mode,
		Window:    cmp.Or(own.window, file.window, autoupdate.DefaultWindow),
		MinAge:    durationOr(autoupdate.DefaultMinAge, own.minAge, file.minAge),
		Interval:  durationOr(autoupdate.DefaultInterval, own.interval, file.interval),
	}
	for i := range users {
		rule.Services = append(rule.Services, users[i].Name)
	}
	c.out.Updates = append(c.out.Updates, UpdateRule{Rule: rule, At: at})
}

// whyNoUpdates returns why the image of some services follows no tag in a registry, or "".
func whyNoUpdates(users []imageUser) string {
	for i := range users {
		switch u := &users[i]; {
		case u.Build != nil:
			return "its image is built"
		case strings.Contains(u.Image, "@"):
			return "its image is pinned to a digest"
		case u.PullPolicy == types.PullPolicyNever:
			return "its image has pull_policy: never"
		}
	}
	return ""
}

// sharedUpdateOptions merges the settings of services that share an image, and refuses contradictions.
func (c *converter) sharedUpdateOptions(users []imageUser) (shared updateOptions) {
	differ := func(a, b *time.Duration) bool { return b != nil && *a != *b }
	for i := range users {
		own := users[i].options
		shared.window = cmp.Or(shared.window, own.window)
		shared.minAge = cmp.Or(shared.minAge, own.minAge)
		shared.interval = cmp.Or(shared.interval, own.interval)

		otherWindow := own.window != "" && own.window != shared.window
		if otherWindow || differ(shared.minAge, own.minAge) || differ(shared.interval, own.interval) {
			c.refuse(own.at, "set each option on only one of them, or at the top of the file",
				"the services that use %s are updated together, but their update options differ", users[i].Image)
		}
	}
	return shared
}

// addUpdateRecords adds the objects from which the leader updates the project. No workload refers to
// them, so a change restarts nothing.
func (c *converter) addUpdateRecords() {
	if len(c.out.Updates) == 0 {
		return
	}

	policy := autoupdate.Policy{Trial: c.out.Trial, Services: c.declaredServices()}
	policy.LabelsApplied = slices.ContainsFunc(c.allServices(), func(s types.ServiceConfig) bool { return limitsUpdates(s.Labels) })
	for _, rule := range c.out.Updates {
		rule.Overridden = c.unreadFields(rule.Services)
		policy.Rules = append(policy.Rules, rule.Rule)
	}
	text, _ := json.Marshal(policy) // strings and numbers always encode
	record := &corev1.ConfigMap{ObjectMeta: c.updateRecordMeta(autoupdate.PolicyKey), Data: map[string]string{autoupdate.PolicyKey: string(text)}}
	c.put(c.out.Updates[0].At, "v1", configKind.kind, record)
	c.addFormulas()
}

func limitsUpdates(labels types.Labels) bool {
	limit, _ := autoupdate.LabelLimit(labels)
	return limit != ""
}

// updateRecordMeta returns the metadata of the object that holds the record with the given key.
func (c *converter) updateRecordMeta(key string) metav1.ObjectMeta {
	return c.meta(autoupdate.ObjectName, map[string]string{PartOf: c.namespace, autoupdate.Label: key})
}

// declaredServices describes the workloads as a release records them.
func (c *converter) declaredServices() map[string]autoupdate.Service {
	services := map[string]autoupdate.Service{}
	for _, w := range c.workloads() {
		deployment, isDeployment := w.apiObject.(*appsv1.Deployment)
		service := autoupdate.Service{SetsReplicas: isDeployment && deployment.Spec.Replicas != nil}
		for _, d := range c.out.dependencies[w.service] {
			d.On = objectName(d.On)
			d.Restart = false
			service.Needs = append(service.Needs, d.Edge)
		}
		services[w.app()] = service
	}
	return services
}
