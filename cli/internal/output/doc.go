// Package output renders tables, custom formats, JSON, YAML and progress lines.
package output
