// Package project deploys and manages Compose projects: their images, volumes, files and start
// order. Package compose converts the Compose files.
package project
