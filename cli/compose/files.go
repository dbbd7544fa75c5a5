package compose

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/skein-dev/skein/internal/mountopts"
)

// maxConfig is how much a ConfigMap or Secret holds, in bytes, less what its names need.
const maxConfig = 1<<20 - 16<<10

// maxConfigFiles is how many files of a folder are kept in a Secret.
const maxConfigFiles = 500

// relative names a path as from the Compose file, without dots.
func (c *converter) relative(source string) string {
	inside, err := filepath.Rel(c.project.WorkingDir, source)
	if err != nil {
		return filepath.Base(source)
	}
	return strings.Trim(filepath.ToSlash(inside), "./")
}

// file mounts one file, which an object of the kind keeps.
func (p *pod) file(source, at string, mount object, kind fileKind) object {
	file, err := readFile(source)
	if err != nil {
		p.c.refuse(at, "", "%s", err)
		return nil
	}
	if len(file.text) > maxConfig {
		p.c.refuse(at, "put it into a folder, and mount that", "%s is larger than 1 MiB", source)
		return nil
	}
	file.key = keyOf(filepath.Base(source))
	file.path = file.key
	name := p.c.files(source, at, []configFile{file}, kind)
	mount["name"], mount["subPath"] = p.volume(name, kind.source(name, object{"defaultMode": file.mode})), file.key
	p.owned(mount["name"], file)
	return mount
}

type configFile struct {
	key, path string // below the folder
	text      []byte
	mode      int
	uid, gid  uint32 // who has it
}

// private tells whether not everybody may read the file.
func (f configFile) private() bool { return f.mode&0o004 == 0 }

func readFile(name string) (file configFile, err error) {
	info, err := os.Stat(name)
	if err != nil {
		return file, err
	}
	if !info.Mode().IsRegular() {
		return file, &fs.PathError{Op: "read", Path: name, Err: fs.ErrInvalid}
	}
	file.mode = fileMode(info.Mode())
	file.uid, file.gid = ownerOf(info)
	if info.Size() > maxConfig {
		file.text = make([]byte, maxConfig+1) // it is refused by its size
		return file, nil
	}
	file.text, err = os.ReadFile(name)
	return file, err
}

// fileMode is that of a file in a container. Of one that everybody may read it does not depend on
// the umask of who has checked it out: a colleague's "apply" would restart the service.
func fileMode(mode fs.FileMode) int {
	switch {
	case mode&0o004 == 0:
		return int(mode.Perm())
	case mode&0o111 != 0:
		return 0o755
	default:
		return 0o644
	}
}

// fileOwners says on a Pod who has the files of its volumes that not everybody may read.
const fileOwners = "compose.skein.dev/file-owners"

// owned says who has the files of a volume, where that matters: one entry serves all of them.
func (p *pod) owned(volume any, files ...configFile) {
	i := slices.IndexFunc(files, configFile.private)
	if i < 0 {
		return
	}
	have, _ := p.annotations[fileOwners].(string)
	list := strings.Split(have, ",")
	if have == "" {
		list = nil
	}
	if entry := fmt.Sprintf("%s=%d:%d", volume, files[i].uid, files[i].gid); !slices.Contains(list, entry) {
		p.annotations[fileOwners] = strings.Join(append(list, entry), ",")
	}
}

// keyOf is a file's name as a key of a ConfigMap or Secret.
func keyOf(name string) string {
	return strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && (r >= '0' && r <= '9' || r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z' || strings.ContainsRune("-._", r)) {
			return r
		}
		return '_'
	}, name)
}

// smallFiles reads a directory, except for the nested paths. It reports whether the files fit in a
// Secret and there is anything to mount.
func smallFiles(folder string, nested []Nested) (files []configFile, ok bool) {
	size := 0
	folder = resolveLinks(folder)
	err := filepath.WalkDir(folder, func(at string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		skip := slices.ContainsFunc(nested, func(n Nested) bool { return filepath.Join(folder, n.Path) == at })
		if skip && entry.IsDir() {
			return fs.SkipDir
		}
		if skip || entry.IsDir() {
			return nil
		}
		file, err := readFile(at)
		if err != nil {
			return err
		}
		below, err := filepath.Rel(folder, at)
		if size += len(file.text); size > maxConfig || len(files) == maxConfigFiles {
			return fs.ErrInvalid
		}
		file.path, file.key = filepath.ToSlash(below), keyOf(strings.ReplaceAll(filepath.ToSlash(below), "/", "_"))
		for slices.ContainsFunc(files, func(f configFile) bool { return f.key == file.key }) {
			file.key += "_"
		}
		files = append(files, file)
		return err
	})
	return files, err == nil && len(files)+len(nested) > 0
}

func items(files []configFile) []any {
	var out []any
	for _, f := range files {
		item := object{"key": f.key, "path": f.path}
		if f.mode != modeOf(files) {
			item["mode"] = f.mode
		}
		out = append(out, item)
	}
	return out
}

func modeOf(files []configFile) int {
	if len(files) == 0 {
		return 0o644
	}
	return files[0].mode
}

func hasFiles(folder string) bool {
	list, err := os.ReadDir(folder)
	return err == nil && len(list) > 0
}

// files makes the object that keeps mounted files, and returns its name. One that is there already
// of the same path is used again.
//
// It is a Secret for all files of a person's own: a key or password can stand in any of them, and no
// rule on names or contents would find each.
func (c *converter) files(path, at string, files []configFile, kind fileKind) string {
	name := cmp.Or(objectName(c.relative(path)), "files")
	other, taken := c.mounted[kind.kind+"/"+name]
	for ; taken && other != path || c.defines(kind, name); other, taken = c.mounted[kind.kind+"/"+name] {
		name += "-file"
	}
	if taken {
		return name
	}
	c.mounted[kind.kind+"/"+name] = path
	if kind == secretKind {
		c.out.Files = append(c.out.Files, name)
	}
	c.put(at, "v1", kind.kind, name, c.labels(""), kind.data(files))
	return name
}

// defines tells whether the Compose file itself has a secret or config of that name.
func (c *converter) defines(kind fileKind, name string) bool {
	if kind == secretKind {
		return slices.ContainsFunc(sortedKeys(c.project.Secrets), func(s string) bool { return objectName(s) == name })
	}
	return slices.ContainsFunc(sortedKeys(c.project.Configs), func(s string) bool { return objectName(s) == name })
}

// meansFile tells by the names whether a path that is missing was to be a file: "./app.conf", not
// "./data" or "./conf.d".
func meansFile(source, target string) bool {
	base := strings.ToLower(filepath.Base(source))
	extension := path.Ext(base)
	return extension != "" && extension != ".d" && extension == strings.ToLower(path.Ext(target)) || strings.HasSuffix(base, "file")
}

// nearest names a file beside the one that is missing.
func nearest(missing string) string {
	list, err := os.ReadDir(filepath.Dir(missing))
	if err != nil {
		return "there is no folder " + filepath.Dir(missing) + " either"
	}
	best, least := "", len(filepath.Base(missing))/2+1
	for _, entry := range list {
		name := entry.Name()
		if strings.HasPrefix(name, filepath.Base(missing)+".") || strings.TrimSuffix(name, filepath.Ext(name)) == filepath.Base(missing) {
			return "did you mean " + name + ", or is it to be copied?"
		}
		if d := distance(name, filepath.Base(missing)); d < least {
			best, least = name, d
		}
	}
	if best == "" {
		return ""
	}
	return "did you mean " + best + "?"
}

// distance counts the letters by which two names differ.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		before := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := before
			if a[i] != b[j] {
				change++
			}
			before = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// secret mounts one of the project's secrets as a file.
func (p *pod) secret(s types.ServiceConfig, ref types.FileReferenceConfig) object {
	defined := types.FileObjectConfig(p.c.project.Secrets[ref.Source])
	target := ref.Target
	if target == "" {
		target = ref.Source
	}
	if !path.IsAbs(target) {
		target = "/run/secrets/" + target
	}
	return p.fileObject(s, ref, defined, secretKind, target)
}

// config mounts one of the project's configs as a file.
func (p *pod) config(s types.ServiceConfig, ref types.FileReferenceConfig) object {
	defined := types.FileObjectConfig(p.c.project.Configs[ref.Source])
	target := ref.Target
	if target == "" {
		target = ref.Source
	}
	return p.fileObject(s, ref, defined, configKind, path.Join("/", target))
}

// A fileKind is what a secret or config becomes.
type fileKind struct{ kind, section, volume, name, create string }

// source is a volume with the files of an object.
func (k fileKind) source(name string, with object) object {
	with[k.name] = name
	return object{k.volume: with}
}

// data are the contents of an object. Those of a Secret are always encoded.
func (k fileKind) data(files []configFile) object {
	data, binary := object{}, object{}
	for _, f := range files {
		switch {
		case k == secretKind:
			data[f.key] = base64.StdEncoding.EncodeToString(f.text)
		case isText(f.text):
			data[f.key] = string(f.text)
		default:
			binary[f.key] = base64.StdEncoding.EncodeToString(f.text)
		}
	}
	out := object{}
	put(out, "data", data)
	put(out, "binaryData", binary)
	return out
}

var (
	secretKind = fileKind{"Secret", "secrets", "secret", "secretName", "secret generic"}
	configKind = fileKind{"ConfigMap", "configs", "configMap", "name", "configmap"}
)

func (p *pod) fileObject(s types.ServiceConfig, ref types.FileReferenceConfig, defined types.FileObjectConfig, kind fileKind, target string) object {
	at := p.c.sources.at(kind.section, ref.Source)
	name, key := p.c.fileObjectName(kind, ref.Source), keyOf(ref.Source)
	if defined.External && defined.Name != "" {
		name, key = objectName(defined.Name), keyOf(defined.Name)
	}
	file := configFile{key: key, mode: 0o444}
	if info, err := os.Stat(defined.File); err == nil && info.Mode()&0o004 != 0 {
		file.mode = fileMode(info.Mode()) // Compose bind-mounts the file
	}
	if ref.Mode != nil {
		file.mode = int(*ref.Mode)
	}
	var known, knownToo bool
	file.uid, known = account(ref.UID)
	file.gid, knownToo = account(ref.GID)
	if file.private() && !(known && knownToo) {
		p.c.warn(p.at(s, kind.section), "%s: uid and gid are numbers here, and root has the file", ref.Source)
	}
	volume := objectName(kind.volume + "-" + name)
	explicit := ref.UID+ref.GID != "" && known && knownToo && !p.c.oldCluster
	if explicit { // each owner needs its own copy
		volume = uniqueName(volume, fmt.Sprint(name, ":", file.uid, ":", file.gid))
	}
	volume = p.volume(volume, kind.source(name, object{"defaultMode": file.mode}))
	if explicit {
		p.setOptions(volume, mountopts.Options{UID: &file.uid, GID: &file.gid})
	} else {
		p.owned(volume, file)
	}
	mount := object{"name": volume, "mountPath": target, "subPath": key, "readOnly": true}
	if defined.External {
		p.c.external(at, strings.ToLower(kind.kind), name, "the "+strings.TrimSuffix(kind.section, "s")+" "+ref.Source,
			fmt.Sprintf("skein create %s %s --from-file %s=FILE", kind.create, name, key))
		return mount
	}
	var ok bool
	file.text, ok = p.c.contents(ref.Source, defined, at)
	if made := kind.kind + "/" + name; ok && !p.c.objects[made] {
		p.c.objects[made] = true
		p.c.put(at, "v1", kind.kind, name, p.c.labels(""), kind.data([]configFile{file}))
	}
	return mount
}

// fileObjectName returns the name of the Secret or ConfigMap for a top-level key. Keys that differ
// only in punctuation or case get different names.
func (c *converter) fileObjectName(kind fileKind, key string) string {
	keys := sortedKeys(c.project.Configs)
	if kind == secretKind {
		keys = sortedKeys(c.project.Secrets)
	}
	name := objectName(key)
	if name == "" || name != key && slices.ContainsFunc(keys, func(other string) bool { return other != key && objectName(other) == name }) {
		return uniqueName(key, key)
	}
	return name
}

// account is the number of a user or group, that of root where none is named.
func account(text string) (id uint32, ok bool) {
	number, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 31)
	return uint32(number), err == nil //nolint:gosec // of 31 bits
}

// contents reads what a secret or config is made of.
func (c *converter) contents(name string, defined types.FileObjectConfig, at string) (text []byte, ok bool) {
	text = []byte(defined.Content)
	switch {
	case defined.File != "":
		if c.keepsOut(defined.File, at) {
			return nil, false
		}
		file, err := readFile(defined.File)
		if err != nil {
			c.refuse(at, nearest(defined.File), "there is no file %s", defined.File)
			return nil, false
		}
		text = file.text
	case defined.Environment != "" && defined.Content == "":
		value, set := c.project.Environment[defined.Environment]
		if !set {
			c.refuse(at, "", "the variable %s is not set, and %s is made of it", defined.Environment, name)
			return nil, false
		}
		text = []byte(value)
	}
	if len(text) > maxConfig {
		c.refuse(at, "", "%s is larger than 1 MiB", name)
		return nil, false
	}
	return text, true
}

func isText(text []byte) bool { return utf8.Valid(text) && !slices.Contains(text, 0) }
