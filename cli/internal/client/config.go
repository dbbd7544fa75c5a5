package client

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ConfigPath is where contexts are kept: $SKEIN_CONFIG, or a file in the home
// folder on every system.
func ConfigPath() (string, error) {
	if path := os.Getenv("SKEIN_CONFIG"); path != "" {
		return path, nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", clierr.Failed("set SKEIN_CONFIG to a file of your own", "find the home folder: %s", err)
	}
	return filepath.Join(home, ".config", "skein", "config.json"), nil
}

// LoadConfig reads the contexts; a file that is not there holds none.
func LoadConfig() (*skeinv1.ClientConfig, error) {
	path, err := ConfigPath()
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return &skeinv1.ClientConfig{}, nil
	}
	if err != nil {
		return nil, clierr.Failed("", "read contexts: %s", err)
	}
	config := &skeinv1.ClientConfig{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, config); err != nil {
		return nil, clierr.Failed("repair or remove that file", "read contexts in %s: %s", path, err)
	}
	return config, nil
}

// SaveConfig replaces the file as a whole, readable by its owner alone: it
// holds tokens.
func SaveConfig(config *skeinv1.ClientConfig) error {
	path, err := ConfigPath()
	if err != nil {
		return err
	}
	data, err := marshalConfig(config)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("keep contexts: %w", err)
	}
	err = atomicfile.ReplaceShared(path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
	if err != nil {
		return fmt.Errorf("keep contexts: %w", err)
	}
	return nil
}

// marshalConfig writes plain indented JSON: protojson varies its white space on
// purpose, and people read this file.
func marshalConfig(config *skeinv1.ClientConfig) ([]byte, error) {
	raw, err := protojson.Marshal(config)
	if err != nil {
		return nil, fmt.Errorf("encode contexts: %w", err)
	}
	return output.IndentJSON(raw)
}

func FindContext(config *skeinv1.ClientConfig, name string) (*skeinv1.ClientContext, bool) {
	i := slices.IndexFunc(config.GetContexts(), func(c *skeinv1.ClientContext) bool { return c.GetName() == name })
	if i < 0 {
		return nil, false
	}
	return config.GetContexts()[i], true
}

func ContextNames(config *skeinv1.ClientConfig) []string {
	var names []string
	for _, c := range config.GetContexts() {
		names = append(names, c.GetName())
	}
	return names
}

func ContextNotFound(config *skeinv1.ClientConfig, name string) error {
	hint := "skein ctx ls"
	if near := textutil.Nearest(name, ContextNames(config)); near != "" {
		hint = fmt.Sprintf("did you mean %q?", near)
	}
	return clierr.Usage(hint, "there is no context %q", name)
}
