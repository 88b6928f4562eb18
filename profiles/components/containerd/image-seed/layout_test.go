package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o644); err != nil {
		t.Fatal(err)
	}
}

// writeImage makes the image `pause` below dir, and returns its manifest and config.
func writeImage(t *testing.T, dir string) (manifest, config ocispec.Descriptor) {
	t.Helper()
	encode := func(object any) []byte {
		data, err := json.Marshal(object)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	add := func(object any) ocispec.Descriptor {
		data := encode(object)
		desc := ocispec.Descriptor{Digest: digest.FromBytes(data), Size: int64(len(data))}
		write(t, filepath.Join(dir, "pause/blobs/sha256", desc.Digest.Encoded()), data)
		return desc
	}
	layer := digest.FromString("layer")
	config = add(ocispec.Image{RootFS: ocispec.RootFS{DiffIDs: []digest.Digest{layer}}})
	manifest = add(ocispec.Manifest{Config: config, Layers: []ocispec.Descriptor{{Digest: layer}}})
	manifest.Annotations = map[string]string{annotationName: "pause:3"}
	write(t, filepath.Join(dir, "pause/index.json"), encode(ocispec.Index{Manifests: []ocispec.Descriptor{manifest}}))
	write(t, filepath.Join(dir, "pause/rootfs/pause"), nil)
	return manifest, config
}

func TestAnImageHasItsTagDigestAndIDAsNames(t *testing.T) {
	dir := t.TempDir()
	manifest, config := writeImage(t, dir)
	images, err := readImages(dir)
	if err != nil || len(images) != 1 {
		t.Fatalf("the images are %v, %v", images, err)
	}
	const name = "docker.io/library/pause"
	want := []string{name + ":3", name + "@" + manifest.Digest.String(), config.Digest.String()}
	if got := images[0]; !slices.Equal(got.names, want) || got.layerPath != "" {
		t.Errorf("the image has the names %v and the layer %q", got.names, got.layerPath)
	}
}

func TestAChangedBlobIsRefused(t *testing.T) {
	dir := t.TempDir()
	_, config := writeImage(t, dir)
	write(t, filepath.Join(dir, "pause/blobs/sha256", config.Digest.Encoded()), make([]byte, config.Size))
	if _, err := readImages(dir); err == nil || !strings.Contains(err.Error(), "does not match its digest") {
		t.Errorf("the error is %v", err)
	}
}

func TestADigestCannotLeaveTheLayout(t *testing.T) {
	if path, err := blobPath("/images/pause", "sha256:../../other"); err == nil {
		t.Errorf("the blob is at %s", path)
	}
}
