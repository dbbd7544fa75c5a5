// Package logstream follows the logs of several containers and merges them into one stream.
package logstream
