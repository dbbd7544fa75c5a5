// Package project hands a release of a Compose project to the cluster, whose leader runs it.
//
// An apply takes these steps. The command takes the first two, and [Apply] the rest.
//
//  1. Convert the files (packages convert, variables, adapt and jobs).
//  2. As part of that, build the images and resolve their digests (images).
//  3. Wait for other commands, check the project and isolate it (reservation, preflight, preview, network).
//  4. Upload the data of new volumes, and edited files (volumes, localfiles).
//  5. Submit the release.
//  6. Watch it and print its results (releasewatch).
//
// [PrepareRun] submits only the part of a project that "skein run" needs (oneoff). Package lifecycle serves
// down and restart.
//
// No subpackage imports this package or the flag parser. Package projectflags parses their options.
package project
