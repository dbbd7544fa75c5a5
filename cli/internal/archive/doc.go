// Package archive packs and unpacks the tar streams that copy files to and from containers.
package archive
