package sites

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/passwords"
	"github.com/skein-dev/skein/internal/network/route"
)

// checkRule sets the Problem of a rule that cannot work. text describes the rule in messages.
func (r *Resolver) checkRule(res *resolution, e *entry, rule *route.Rule, text string) {
	if errs := e.settings.Errors; len(errs) > 0 { // Check reports these errors once for the whole Ingress
		rule.Problem = kind.ClipTo(problemText(schema.Problem{Path: errs[0].Path, Msg: errs[0].Msg}), 200)
		return
	}
	reason := ReasonInvalidAuthSecret
	rule.Problem = r.authProblem(rule)
	if rule.Problem == "" && rule.Options.Redirect == nil {
		reason = ReasonInvalidBackend
		rule.Problem = r.backendProblem(rule)
	}
	if rule.Problem == "" && rule.Options.Redirect == nil {
		reason = ReasonInvalidAuthService
		rule.Problem = r.authServiceProblem(rule)
	}
	if rule.Problem != "" {
		res.add(e, Problem, reason, "requests for %s get status 503: %s", text, rule.Problem)
	}
}

// authProblem returns why a rule's basic authentication cannot work, or "".
func (r *Resolver) authProblem(rule *route.Rule) string {
	if rule.Options.BasicAuth == nil {
		return ""
	}
	auth := *rule.Options.BasicAuth
	problem, seen := r.authProblems[auth]
	if !seen {
		problem = r.checkPasswords(rule.Namespace, auth)
		r.authProblems[auth] = problem
	}
	return problem
}

// checkPasswords returns why no user can log in, or "". The result reveals none of the Secret's
// data.
func (r *Resolver) checkPasswords(namespace string, auth route.BasicAuth) string {
	name := strings.TrimPrefix(auth.Secret, namespace+"/")
	secret, exists, err := r.openSecret(state.Key{Kind: object.KindSecret, Namespace: namespace, Name: name})
	switch {
	case !exists:
		source := "--from-file auth=FILE"
		if auth.Map {
			source = "--from-literal USER=HASH"
		}
		return fmt.Sprintf("secret %[1]s, which holds the passwords, does not exist in namespace %[2]s; "+
			`create it with "skein -n %[2]s create secret generic %[1]s %[3]s"`, name, namespace, source)
	case err != nil:
		return fmt.Sprintf("secret %s cannot be read: %v", name, err)
	case secret == nil:
		return ""
	}
	hashes := secret.Data
	if !auth.Map {
		if len(hashes["auth"]) == 0 {
			return fmt.Sprintf(`secret %s has no htpasswd file in the key "auth"`, name)
		}
		hashes = passwords.Split(hashes["auth"])
	}
	problem := fmt.Sprintf("secret %s has no users", name)
	for _, user := range slices.Sorted(maps.Keys(hashes)) {
		_, err := passwords.ParseHash(hashes[user])
		if err == nil {
			return ""
		}
		problem = fmt.Sprintf("secret %s has no usable password hash: %v", name, err)
	}
	return problem
}

// backendProblem returns why a rule's Service cannot be used, or "". It also sets PodPorts.
func (r *Resolver) backendProblem(rule *route.Rule) string {
	key := state.Key{Kind: object.KindService, Namespace: rule.Namespace, Name: rule.Service}
	svc, seen := r.services[key]
	if !seen {
		svc = get[corev1.Service](r, key)
		r.services[key] = svc
	}
	switch {
	case svc == nil:
		return fmt.Sprintf("service %s does not exist in namespace %s", rule.Service, rule.Namespace)
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		return fmt.Sprintf("service %s is of type ExternalName; use a Service without a selector and an EndpointSlice", rule.Service)
	}
	var ports []string
	for _, p := range svc.Spec.Ports {
		if p.Protocol != corev1.ProtocolTCP && p.Protocol != "" {
			continue
		}
		number := strconv.Itoa(int(p.Port))
		if rule.Port == number || rule.Port == p.Name {
			return ""
		}
		if p.Name != "" {
			number += " (" + p.Name + ")"
		}
		ports = append(ports, number)
	}
	if _, err := strconv.Atoi(rule.Port); err == nil && networking.AllPorts(svc) {
		rule.PodPorts = true
		return ""
	}
	if len(ports) == 0 {
		return fmt.Sprintf("service %s has no TCP ports", rule.Service)
	}
	return fmt.Sprintf("service %s has no TCP port %s; available ports: %s", rule.Service, rule.Port, kind.ClipTo(strings.Join(ports, ", "), 100))
}
