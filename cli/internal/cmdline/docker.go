package cmdline

import (
	"path"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// dockerFlags are those of "docker run" that "skein run" has not, with whether a value
// follows.
var dockerFlags = map[string]bool{
	"d": false, "detach": false, "name": true, "publish": true, "P": false, "publish-all": false,
	"mount": true, "restart": true, "network": true, "net": true, "entrypoint": true, "w": true, "workdir": true, "u": true,
	"user": true, "h": true, "hostname": true, "label": true, "env-file": true, "cpus": true, "init": false, "privileged": false,
	"pull": true, "platform": true, "link": true, "add-host": true, "cap-add": true, "cap-drop": true, "device": true, "gpus": true,
}

// alike are flags that "skein run" has as well, likewise.
var alike = map[string]bool{
	"image": true, "p": true, "port": true, "e": true, "env": true, "m": true, "memory": true, "replicas": true, "cpu": true, "v": true, "volume": true,
	"i": false, "interactive": false, "t": false, "tty": false, "it": false, "ti": false, "rm": false,
}

// FromDocker says how the words of a "docker run" are written here, "" if they are none.
func FromDocker(args []string) string {
	at := slices.Index(args, "run")
	if at < 0 {
		return ""
	}
	ours := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--image") }) // with one word of docker's
	flags, words := map[string][]string{}, []string{}
	for left := args[at+1:]; len(left) > 0; left = left[1:] {
		if left[0] == "--" {
			words = append(words, left[1:]...)
			break
		}
		name, value, given := strings.Cut(strings.TrimLeft(left[0], "-"), "=")
		takes, known := dockerFlags[name]
		if !known {
			takes, known = alike[name]
		}
		if !strings.HasPrefix(left[0], "-") {
			if ours {
				words = append(words, left[0])
				continue
			}
			words = left // what follows the image is its command
			break
		}
		if !known {
			return ""
		}
		if takes && !given && len(left) > 1 {
			left = left[1:]
			value = left[0]
		}
		flags[name] = append(flags[name], value)
	}
	if len(words) == 0 {
		return ""
	}
	return translated(flags, words)
}

// FlagsFirst tells whether flags stand in front of the first word behind "run", as docker wants it.
func FlagsFirst(args []string) bool {
	at := slices.Index(args, "run") + 1
	return at < len(args) && strings.HasPrefix(args[at], "-")
}

func translated(flags map[string][]string, words []string) string {
	has := func(names ...string) []string {
		var all []string
		for _, name := range names {
			all = append(all, flags[name]...)
		}
		return all
	}
	image, name := words[0], ""
	if given := has("image"); len(given) > 0 {
		name, image = words[0], given[0]
	}
	if given := has("name"); len(given) > 0 {
		name = given[0]
	}
	if name == "" {
		name, _, _ = strings.Cut(path.Base(image), ":")
	}
	name = strings.Trim(spec.InvalidNameChars().ReplaceAllString(strings.ToLower(name), "-"), "-")
	line := "skein run " + name + " --image " + image
	then := ""
	for _, published := range has("p", "publish", "port") {
		line += " --port " + published[strings.LastIndexByte(published, ':')+1:]
		if then == "" && (strings.Contains(published, ":") || len(has("publish")) > 0) {
			then = spec.PublishCommand(name, published)
		}
	}
	for _, variable := range has("e", "env") {
		line += " --env " + textutil.ShellQuote(variable)
	}
	for _, volume := range has("v", "volume") {
		if _, err := spec.ParseVolume(volume); err != nil {
			then += "; folders of a machine stand in a manifest with hostPath, volumes have a name: --volume data:/var/lib/data"
			break
		}
		line += " --volume " + textutil.ShellQuote(volume)
	}
	if len(has("mount")) > 0 {
		then += "; in place of --mount write --volume NAME:PATH"
	}
	for _, flag := range [][]string{{"memory", "m"}, {"cpu", "cpus"}, {"replicas"}, {"labels", "label"}} {
		for _, value := range has(flag...) {
			if flag[0] == "memory" {
				value = dockerSize(value)
			}
			line += " --" + flag[0] + " " + textutil.ShellQuote(value)
		}
	}
	command := words[1:]
	if entrypoint := has("entrypoint"); len(entrypoint) > 0 {
		line, command = line+" --command", slices.Concat(entrypoint[:1], command)
	}
	fields, allow := manifestFields(flags)
	switch {
	case len(fields) > 0:
		line += " --dry-run -o yaml"
		then = " > " + name + ".yaml; add " + strings.Join(fields, ", ") + "; then: skein apply" + allow + " -f " + name + ".yaml" + then
	case len(has("it", "ti", "i", "t", "interactive", "tty")) > 0:
		line, then = line+" -it --rm", ""
	}
	if len(command) > 0 {
		line += " --"
		for _, word := range command {
			line += " " + textutil.ShellQuote(word)
		}
	}
	return "here that is: " + line + then + unsupportedFlags(flags)
}

// manifestOnly lists the flags of "docker run" whose equivalent is a field of a manifest.
var manifestOnly = []struct {
	flags []string // the long name first
	field string
	allow bool // the namespace may have to allow it
}{
	{[]string{"privileged"}, "securityContext.privileged: true", true},
	{[]string{"cap-add"}, "securityContext.capabilities.add", true},
	{[]string{"cap-drop"}, "securityContext.capabilities.drop", false},
	{[]string{"user", "u"}, "securityContext.runAsUser", false},
	{[]string{"workdir", "w"}, "workingDir", false},
	{[]string{"hostname", "h"}, "hostname", false},
	{[]string{"add-host"}, "hostAliases", false},
	{[]string{"device"}, "a hostPath volume", true},
	{[]string{"env-file"}, "envFrom", false},
	{[]string{"pull"}, "imagePullPolicy", false},
	{[]string{"init"}, "shareProcessNamespace: true", false},
	{[]string{"platform"}, "a nodeSelector with kubernetes.io/arch", false},
}

// manifestFields names the fields that replace flags which "skein run" lacks. allow is the flag
// that apply then needs, if any.
func manifestFields(flags map[string][]string) (fields []string, allow string) {
	for _, m := range manifestOnly {
		if slices.ContainsFunc(m.flags, func(name string) bool { return len(flags[name]) > 0 }) {
			fields = append(fields, m.field+" for --"+m.flags[0])
			if m.allow {
				allow = " --allow"
			}
		}
	}
	if slices.Contains(slices.Concat(flags["network"], flags["net"]), "host") {
		fields, allow = append(fields, "hostNetwork: true for --network host"), " --allow"
	}
	return fields, allow
}

// unsupportedFlags names the flags of "docker run" that have no equivalent, as the end of a hint.
func unsupportedFlags(flags map[string][]string) (text string) {
	if len(flags["gpus"]) > 0 {
		text += "; --gpus is not supported"
	}
	if len(flags["link"])+len(flags["P"])+len(flags["publish-all"]) > 0 {
		text += "; a Service replaces --link and --publish-all: see \"skein expose --help\""
	}
	return text
}

// dockerSize converts a size such as 512m or 1GB to a Kubernetes quantity. There, m means milli.
func dockerSize(size string) string {
	lower := strings.TrimSuffix(strings.ToLower(size), "b")
	if number := strings.TrimRight(lower, "kmg"); len(number) == len(lower)-1 {
		return number + strings.ToUpper(lower[len(number):]) + "i"
	}
	return size
}
