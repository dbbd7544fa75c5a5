package compose

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// The labels for forward authentication. Each becomes the ingress-nginx annotation of the same name.
const (
	authLabelPrefix = "skein.dev/auth"
	authURLLabel    = "skein.dev/auth-url"
)

var authLabels = []string{authURLLabel, "skein.dev/auth-signin", "skein.dev/auth-response-headers"}

// authAnnotations returns the annotations for the route with the given suffix. The labels without a
// suffix are the default for every route, so that adding a route does not bypass the login.
func (c *converter) authAnnotations(s types.ServiceConfig, labels map[string]string, suffix string) map[string]string {
	annotations := map[string]string{}
	for _, base := range authLabels {
		key := base + suffix
		if _, ok := labels[key]; !ok {
			key = base
		}
		value, ok := labels[key]
		annotation := nginxPrefix + strings.TrimPrefix(base, "skein.dev/")
		switch _, twice := labels[annotation]; {
		case !ok:
		case twice:
			c.refuse(c.labelLine(s, key), "keep one of them", "the labels %s and %s conflict", key, annotation)
		case strings.TrimSpace(value) == "": // such as an unset variable
			c.refuse(c.labelLine(s, key), "set a value, or remove the label", "the label %s is empty", key)
		default:
			annotations[annotation] = value
		}
	}
	return annotations
}

// routeToAuthService lets the router reach the service of the project that auth-url names, if any.
// It also replaces the service's name with that of its Service.
func (c *converter) routeToAuthService(annotations map[string]string) {
	const key = nginxPrefix + "auth-url"
	text := annotations[key]
	u, err := url.Parse(text)
	if err != nil {
		return // the cluster reports invalid values
	}
	for _, group := range c.groups() {
		for _, s := range group {
			if s.Name != u.Hostname() {
				continue
			}
			app := objectName(group[0].Name)
			if port, err := strconv.Atoi(cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])); err == nil {
				c.routed[app] = append(c.routed[app], port)
			}
			annotations[key] = strings.Replace(text, "://"+s.Name, "://"+c.serviceName(app, ""), 1)
		}
	}
}
