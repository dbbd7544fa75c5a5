package clusterbackups

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// A text such as db.shop may be a Service, a public domain, a file or a password. A copy that keeps
// the name of a Service connects to the original, and a copy with a changed password does not work.
// A name is therefore changed only if the cluster would resolve it, and if it stands where a host
// name can stand. The notes list the keys for both outcomes, but never a value.

// serviceNames holds the DNS names that a namespace defines, without the namespace.
type serviceNames struct {
	services map[string]bool // includes aliases
	pods     map[string]bool // HOSTNAME.SERVICE
	sets     map[string]bool // STATEFULSET.SERVICE
}

func serviceNamesOf(list objects) serviceNames {
	names := serviceNames{services: map[string]bool{}, pods: map[string]bool{}, sets: map[string]bool{}}
	for _, svc := range all[*corev1.Service](list) {
		names.services[svc.Name] = true
		for _, alias := range podspec.SplitList(svc.Annotations[networking.AnnotationNames]) {
			names.services[alias] = true
		}
	}
	for _, set := range all[*appsv1.StatefulSet](list) {
		names.sets[set.Name+"."+set.Spec.ServiceName] = true
	}
	for _, obj := range list {
		template, ok := object.PodTemplateOf(obj)
		if ok && template.Spec.Subdomain != "" {
			names.pods[template.Spec.Hostname+"."+template.Spec.Subdomain] = true
			names.sets[obj.GetName()+"."+template.Spec.Subdomain] = true // the Pods of an indexed Job
		}
	}
	return names
}

// hasPod reports whether a Pod has a host name under a Service.
func (n serviceNames) hasPod(host, service string) bool {
	set, numbered := strings.CutSuffix(strings.TrimRight(host, "0123456789"), "-")
	return n.pods[host+"."+service] || numbered && n.sets[set+"."+service]
}

var hostPattern = regexp.MustCompile(`[\w.-]+`)

// A hostName is a word of a text that ends in NAMESPACE, NAMESPACE.svc or NAMESPACE.svc.cluster.local.
type hostName struct {
	before, after string   // the adjoining text
	labels        []string // those that precede the namespace
	suffix        string   // the rest of the word after the namespace
}

// contextSize limits hostName.before and hostName.after, in bytes.
const contextSize = 256

// parseHostName returns the name in text[start:end], or nil if it is not in the namespace.
func parseHostName(text string, start, end int, namespace string) *hostName {
	if strings.HasSuffix(text[:start], ":") && text[start] == '-' { // ${HOST:-db.shop}
		start++
	}
	word := text[start:end]
	for _, suffix := range []string{".svc.cluster.local", ".svc", ""} {
		if prefix, ok := strings.CutSuffix(strings.TrimSuffix(word, "."), "."+namespace+suffix); ok {
			return &hostName{
				before: text[max(0, start-contextSize):start],
				after:  text[end:min(len(text), end+contextSize)],
				labels: strings.Split(prefix, "."),
				suffix: word[len(prefix)+1+len(namespace):],
			}
		}
	}
	return nil
}

func (h *hostName) isQualified() bool { return strings.HasPrefix(h.suffix, ".svc") }

func endsInAny(text, chars string) bool {
	return text != "" && strings.IndexByte(chars, text[len(text)-1]) >= 0
}

// startsWithVariable reports whether the first label is computed, as in $(POD).db.shop or db-$i.db.shop.
func (h *hostName) startsWithVariable() bool { return endsInAny(h.before, ")}$%*") }

// resolves reports whether the cluster's DNS has the name.
func (n serviceNames) resolves(h *hostName) bool {
	service := h.labels[len(h.labels)-1]
	switch {
	case len(h.labels) == 1:
		return n.services[service] || h.isQualified() && h.startsWithVariable()
	case !n.services[service]:
		return false
	case h.isQualified():
		return true
	}
	return len(h.labels) == 2 && (h.startsWithVariable() || n.hasPod(h.labels[0], service))
}

// The characters that may precede and follow a host name.
const (
	openers = " \t\r\n\"'`=,;:([{<>|@"
	closers = " \t\r\n\"'`=,;:)]}<>|/?#&\\"
)

var (
	urlAuthority = regexp.MustCompile(`//[^\s/"';=&?]*$`)
	untilAt      = regexp.MustCompile(`^[^\s/"'?]*@`)
	portFollows  = regexp.MustCompile(`^:\d`)
	passwordKey  = regexp.MustCompile(`(?i)pass(word|wd|phrase)`)
	keyWord      = regexp.MustCompile(`[A-Z]?[a-z]+|[A-Z]+`)
)

// isHost reports whether the name stands where a host name can. key is the name of the value.
func (h *hostName) isHost(key string) bool {
	opens := h.before == "" || endsInAny(h.before, openers) || strings.HasSuffix(h.before, "//") ||
		strings.HasSuffix(h.before, ":-") || h.startsWithVariable()
	closes := h.after == "" || strings.IndexByte(closers, h.after[0]) >= 0 || strings.HasSuffix(h.suffix, ".")
	hasPort := portFollows.MatchString(h.after)
	switch {
	case !opens || !closes:
		return false
	case urlAuthority.MatchString(h.before):
		return !untilAt.MatchString(h.after) // otherwise it is part of the user or the password
	case endsInAny(h.before, "@") && !hasPort && !h.isQualified() && !strings.HasPrefix(h.after, "/"):
		return false // a mail address
	}

	inner := h.innerKey()
	switch {
	case namesHost(inner):
		return true
	case namesCredential(inner) && !hasPort: // nginx has "proxy_pass db.shop:80"
		return false
	}
	return namesHost(key) || !namesCredential(key)
}

// innerKey returns the word that precedes the name's value on its line, as in "password: VALUE".
func (h *hostName) innerKey() string {
	isSeparator := func(c rune) bool { return unicode.IsSpace(c) || strings.ContainsRune(`=:"'&;`, c) }
	line := h.before[strings.LastIndexByte(h.before, '\n')+1:]
	line = strings.TrimRightFunc(line, func(c rune) bool { return !isSeparator(c) }) // the start of the value
	words := strings.FieldsFunc(line, isSeparator)
	if len(words) == 0 {
		return ""
	}
	return words[len(words)-1]
}

// hasWord reports whether a key such as DB_HOST or dbHost has one of words.
func hasWord(key string, words ...string) bool {
	return slices.ContainsFunc(keyWord.FindAllString(key, -1), func(word string) bool { return slices.Contains(words, strings.ToLower(word)) })
}

func namesHost(key string) bool {
	return hasWord(key, "host", "hosts", "hostname", "url", "uri", "addr", "address", "endpoint", "dsn") && !passwordKey.MatchString(key)
}

func namesCredential(key string) bool {
	return hasWord(key, "pass", "pwd", "pw", "secret", "token", "key", "apikey", "salt") || passwordKey.MatchString(key)
}

// hosts renames the DNS names of the namespace's Services in text, which is the value of key.
func (n *renamer) hosts(key, text string, changes map[string]bool) string {
	if !strings.Contains(text, "."+n.from) {
		return text
	}
	var out strings.Builder
	copied := 0
	for _, span := range hostPattern.FindAllStringIndex(text, -1) {
		h := parseHostName(text, span[0], span[1], n.from)
		if h == nil {
			continue
		}

		resolves := n.names.resolves(h)
		switch {
		case resolves && h.isHost(key):
			end := span[1] - len(h.suffix)
			out.WriteString(text[copied:end-len(n.from)] + n.into)
			copied = end
			changes["host names in "+key+" now refer to "+n.into] = true
		case resolves || h.isQualified():
			changes["kept text in "+key+" that resembles a host name in "+n.from] = true
		}
	}
	return out.String() + text[copied:]
}
