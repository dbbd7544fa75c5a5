package spec

import (
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// InvalidNameChars are letters that a name cannot have.
var InvalidNameChars = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[^a-z0-9]+`) })

// PublishCommand is the command that publishes a port of a Deployment as docker does by [ADDRESS:][PORT:]PORT.
func PublishCommand(name, published string) string {
	parts := strings.Split(published, ":")
	inside, _, _ := strings.Cut(parts[len(parts)-1], "/")
	outside := inside
	if len(parts) > 1 && parts[len(parts)-2] != "" {
		outside = parts[len(parts)-2]
	}
	if len(parts) == 3 && parts[0] == "127.0.0.1" {
		return " && skein port-forward deploy/" + name + " " + outside + ":" + inside
	}
	line := " && skein expose deploy/" + name + " --port " + outside
	if outside != inside {
		line += " --target-port " + inside
	}
	return line + " --type LoadBalancer"
}

// NameFromImage is what can name a Deployment, a label and a container alike.
var NameFromImage = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`) })

func ParsePorts(texts []string) ([]Port, error) {
	var ports []Port
	for _, text := range texts {
		number, protocol, _ := strings.Cut(text, "/")
		n, err := strconv.Atoi(number)
		protocol = strings.ToUpper(protocol)
		if err != nil || n < 1 || n > 65535 || protocol != "" && protocol != "TCP" && protocol != "UDP" {
			hint := ""
			if at := strings.LastIndexByte(text, ':'); at >= 0 {
				hint = "--port " + text[at+1:] + ", and then, to be reached from outside:" + strings.TrimPrefix(PublishCommand("NAME", text), " &&")
			}
			return nil, clierr.Usage(hint, "--port %q: want a number up to 65535, with /udp where it is not TCP", text)
		}
		ports = append(ports, Port{ContainerPort: n, Protocol: protocol})
	}
	return ports, nil
}

func ParseEnv(texts []string) ([]EnvVar, error) {
	var variables []EnvVar
	for _, text := range texts {
		name, value, given := strings.Cut(text, "=")
		if !given {
			value, given = os.LookupEnv(name)
		}
		if name == "" || !given {
			return nil, clierr.Usage("", "--env %q: want NAME=VALUE, or the NAME of a variable that is set here", text)
		}
		if err := CheckUTF8(name, value); err != nil {
			return nil, err
		}
		variables = append(variables, EnvVar{Name: name, Value: value})
	}
	return variables, nil
}

// CheckUTF8 rejects a variable that JSON would silently alter.
func CheckUTF8(name, value string) error {
	if utf8.ValidString(name) && utf8.ValidString(value) {
		return nil
	}
	return clierr.Usage("put the value into a Secret and mount that as a file", "the variable %q is not valid UTF-8", name)
}

var sizeOfClaim = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9]+(\.[0-9]+)?([KMGTP]i|[kMGTP])?$`) })

func ParseVolume(text string) (v MountedVolume, err error) {
	const form = "write NAME:PATH, like data:/var/lib/postgresql/data"
	whole, options, _ := strings.Cut(text, ",")
	name, rest, two := strings.Cut(whole, ":")
	v.Path, _, _ = strings.Cut(rest, ":")
	switch {
	case strings.HasPrefix(whole, "type="):
		return v, clierr.Usage(form, "--volume %q: docker's --mount is written otherwise here", text)
	case strings.ContainsAny(name, `/\~`) || name == "." || name == "..", len(name) == 1 && strings.HasPrefix(v.Path, `\`):
		if !two {
			return v, clierr.Usage("give it a name: --volume data:"+name, "--volume %q: a volume has a name", text)
		}
		return v, clierr.Usage("--volume data:"+textutil.ShellQuote(path.Clean("/"+v.Path))+" keeps data in a volume, and \"skein cp\" copies files into it; files of a configuration: \"skein create configmap\"; "+
			"a folder of one machine: a manifest with hostPath", "--volume %q: %s is a folder of a machine, and Pods run on any", text, name)
	case !two || v.Path == "":
		return v, clierr.Usage(form, "--volume %q: where is it to be mounted?", text)
	case !NameFromImage().MatchString(name):
		hint := ""
		if other := strings.Trim(InvalidNameChars().ReplaceAllString(strings.ToLower(name), "-"), "-"); other != "" {
			hint = "did you mean " + other + "?"
		}
		return v, clierr.Usage(hint, "--volume %q: %q is no name: want up to 63 lower-case letters, digits and -", text, name)
	case !path.IsAbs(v.Path) || path.Clean(v.Path) == "/":
		return v, clierr.Usage(form, "--volume %q: want an absolute path in the container, and not all of it", text)
	}
	v.Claim, v.Path = name, path.Clean(v.Path)
	_, modes, _ := strings.Cut(rest, ":")
	for _, option := range append(strings.Split(modes, ":"), strings.Split(options, ",")...) {
		key, value, _ := strings.Cut(option, "=")
		switch {
		case option == "", option == "rw", option == "z", option == "Z": // labels of SELinux, which is not used
		case option == "ro":
			v.ReadOnly = true
		case option == "shared":
			v.Shared = true
		case key == "size" && sizeOfClaim().MatchString(value):
			v.Size = value
		case key == "size":
			return v, clierr.Usage("write size=10Gi or size=500Mi", "--volume %q: %q is no size", text, value)
		default:
			return v, clierr.Usage("there are ro, size=10Gi and shared", "--volume %q has no option %q", text, option)
		}
	}
	return v, nil
}
