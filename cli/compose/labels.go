package compose

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// labelReaders maps label prefixes to the programs that read their configuration from such labels
// through the Docker API.
var labelReaders = map[string]string{
	"traefik.": "Traefik", "caddy": "Caddy", "swag": "SWAG", "tsdproxy.": "TSDProxy", "sablier.": "Sablier",
	"com.centurylinklabs.watchtower.": "Watchtower", "diun.": "Diun", "wud.": "WUD", "io.containers.autoupdate": "Podman",
	"autoheal": "autoheal", "deunhealth.": "deunhealth", "ofelia.": "Ofelia", "chadburn.": "Chadburn",
	"docker-volume-backup.": "docker-volume-backup", "homepage.": "Homepage", "glance.": "Glance", "flame.": "Flame",
	"kuma.": "AutoKuma", "dev.dozzle.": "Dozzle", "com.datadoghq.": "Datadog", "co.elastic.": "Elastic",
	"com.github.nginx-proxy.": "nginx-proxy", "com.github.jrcs.": "acme-companion",
}

// labelReader returns the name of the program that a label configures, or "" if the label only
// describes the service.
func labelReader(key, value string) string {
	program, isSwitch := strings.CutSuffix(strings.TrimSuffix(key, "d"), ".enable")
	if isSwitch && value == "false" {
		return "" // the label disables the program, so no warning is needed
	}
	if limitsUpdates(types.Labels{key: value}) {
		return "" // skein honors it
	}
	for prefix, name := range labelReaders {
		if strings.HasPrefix(key, prefix) {
			return name
		}
	}
	if isSwitch {
		return program
	}
	return ""
}

var (
	labelName   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9]([-\w.]{0,61}[A-Za-z0-9])?$`) })
	labelDomain = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
	})
)

// isMetadataKey reports whether a user may set key as a label or an annotation.
func isMetadataKey(key string) bool {
	domain, name, qualified := strings.Cut(key, "/")
	if !qualified {
		return labelName().MatchString(key)
	}
	return labelName().MatchString(name) && len(domain) <= 253 && labelDomain().MatchString(domain) && !isReservedKey(key)
}

// isReservedKey reports whether key is in skein's domain.
func isReservedKey(key string) bool {
	domain, _, qualified := strings.Cut(key, "/")
	return qualified && strings.HasSuffix("."+domain, ".skein.dev")
}

// isSelectorLabel reports whether key is used in the selectors of the project's objects or of the
// cluster's controllers.
func isSelectorLabel(key string) bool {
	return slices.Contains([]string{"app", PartOf, Component, "pod-template-hash", "controller-revision-hash", "job-name", "controller-uid"}, key) ||
		strings.HasPrefix(key, networkLabel("")) || strings.HasPrefix(key, "batch.kubernetes.io/")
}

// applyLabels adds the labels of each service to its Pod template, and its deploy.labels to its
// workload. For a Job, both sets of labels are added to the Job object, because a change to the
// template would run the Job again.
func (c *converter) applyLabels() {
	unlisted := c.warnUnlisted()
	for _, group := range c.groups() {
		workload := c.workloadOf(group[0].Name)
		var target metav1.Object = workload.template
		if workload.kind() == "Job" {
			target = workload
		}
		for _, s := range group {
			var deployLabels types.Labels
			if s.Deploy != nil {
				deployLabels = s.Deploy.Labels
			}
			dropped := slices.Concat(addLabels(target, s.Labels), addLabels(workload, deployLabels))
			c.warnLabels(s, deployLabels, dropped, unlisted)
		}
	}
}

// addLabels adds each Compose label to meta as a Kubernetes label or, if that is not possible, as
// an annotation. It returns the keys that are valid as neither.
func addLabels(meta metav1.Object, from types.Labels) (dropped []string) {
	labels := map[string]string{}
	annotations := map[string]string{}
	for _, key := range sortedKeys(from) {
		switch value := from[key]; {
		case isRouteLabel(key): // omit it, or changing a host would restart the Pod
		case !isMetadataKey(key):
			dropped = append(dropped, key)
		case !isSelectorLabel(key) && (value == "" || labelName().MatchString(value)):
			labels[key] = value
		default:
			annotations[key] = value
		}
	}
	maps.Copy(labels, meta.GetLabels())
	maps.Copy(annotations, meta.GetAnnotations())
	meta.SetLabels(labels)
	meta.SetAnnotations(annotations)
	return dropped
}

// warnLabels emits one warning for the labels of a service that configure other programs, and one
// for the remaining labels that were dropped. unlisted is the result of warnUnlisted.
func (c *converter) warnLabels(s types.ServiceConfig, deployLabels types.Labels, dropped []string, unlisted bool) {
	at := c.sources.at("services", s.Name, "labels")
	switch {
	case len(s.Labels) == 0:
		at = c.sources.at("services", s.Name, "deploy", "labels")
	case at == c.sources.at("services", s.Name):
		at = c.sources.at("services", s.Name, "label_file")
	}
	readers := map[string]bool{}
	for _, labels := range []types.Labels{s.Labels, deployLabels} {
		for key, value := range labels {
			if name := labelReader(key, value); name != "" {
				readers[name] = true
				dropped = slices.DeleteFunc(dropped, func(other string) bool { return other == key })
			}
		}
	}
	if c.usesTraefikLabels() {
		delete(readers, "Traefik")
	}
	if unlisted {
		delete(readers, "Traefik")
		delete(readers, "Caddy")
	}
	c.warnUnreadLabels(at, s, sortedKeys(readers))

	var invalid []string
	for _, key := range dropped {
		switch {
		case isMisspelledHostLabel(key): // labelRoutes reports it
		case isReservedKey(key):
			c.warn(c.labelLine(s, key), "the label %s has no effect; skein reads only %s", key, strings.Join(routeLabels(), ", "))
		default:
			invalid = append(invalid, key)
		}
	}
	if len(invalid) > 0 {
		c.warn(at, "labels are ignored because Kubernetes does not allow their names: %s", strings.Join(invalid, ", "))
	}
}

// warnUnreadLabels warns about the programs that cannot read or use the labels that a service has for them.
func (c *converter) warnUnreadLabels(at string, s types.ServiceConfig, programs []string) {
	why := "no discovery socket lists this project"
	if c.labelsAreRead() {
		programs = labelsNeedingMore(programs)
		why = "the read-only discovery socket is not enough for such a program"
	}
	if len(programs) == 0 {
		return
	}

	forTraefik := slices.Contains(programs, "Traefik")
	forProxy := forTraefik || slices.Contains(programs, "Caddy")
	if forProxy && c.proxies().Unknown {
		why += ", which only an administrator can change"
	}
	if forTraefik && len(traefikRouters(s)) > 0 {
		why += `; to serve the Host() rules in these labels with skein's router, add "x-skein: {traefik: true}" at the top of the file`
	} else if forProxy {
		why += "; to route a host name to the service, add the label " + hostLabel
	}
	c.warn(at, "labels for %s have no effect: %s", strings.Join(programs, ", "), why)
}
