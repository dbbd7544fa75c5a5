// Package upload streams image archives and volume backups to the cluster.
package upload
