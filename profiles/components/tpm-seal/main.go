// Command tpm-seal seals a secret to PCRs 7, 11 and 12, and to an untouched PCR 15.
package main

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/google/go-tpm/tpm2"
	"github.com/google/go-tpm/tpm2/transport"
	"github.com/google/go-tpm/tpm2/transport/linuxtpm"
)

const latchPCR = 15

var selection = tpm2.TPMLPCRSelection{PCRSelections: []tpm2.TPMSPCRSelection{{
	Hash:      tpm2.TPMAlgSHA256,
	PCRSelect: tpm2.PCClientCompatible.PCRs(7, 11, 12, latchPCR),
}}}

// sealed is stored on disks, so its fields cannot change.
type sealed struct {
	Public  []byte `json:"public"`
	Private []byte `json:"private"`
}

func main() {
	log.SetFlags(0)
	output, err := run(os.Args[1:])
	if err == nil {
		_, err = os.Stdout.Write(output)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(args []string) ([]byte, error) {
	// The kernel flushes all objects and sessions when this file is closed.
	tpm, err := linuxtpm.Open("/dev/tpmrm0")
	if err != nil {
		return nil, err
	}
	defer tpm.Close()
	switch {
	case len(args) == 3 && args[0] == "seal":
		return seal(tpm, args[1], args[2])
	case len(args) == 2 && args[0] == "unseal":
		return unseal(tpm, args[1])
	case len(args) == 1 && args[0] == "latch":
		return nil, latch(tpm)
	}
	return nil, errors.New("usage: tpm-seal seal FILE PCRS | unseal SEALED | latch")
}

// parent returns the storage root key, and a salt that keeps the secret off the bus.
func parent(tpm transport.TPM) (tpm2.NamedHandle, tpm2.AuthOption, error) {
	key, err := tpm2.CreatePrimary{PrimaryHandle: tpm2.TPMRHOwner, InPublic: tpm2.New2B(tpm2.ECCSRKTemplate)}.Execute(tpm)
	if err != nil {
		return tpm2.NamedHandle{}, nil, fmt.Errorf("creating the root key, which needs a TPM without an owner's password: %w", err)
	}
	public, err := key.OutPublic.Contents()
	if err != nil {
		return tpm2.NamedHandle{}, nil, err
	}
	return tpm2.NamedHandle{Handle: key.ObjectHandle, Name: key.Name}, tpm2.Salted(key.ObjectHandle, *public), nil
}

func policy(pcrs string) ([]byte, error) {
	values, err := hex.DecodeString(pcrs)
	if err != nil || len(values) != 3*sha256.Size {
		return nil, fmt.Errorf("%q are not three PCRs", pcrs)
	}
	calculator, err := tpm2.NewPolicyCalculator(tpm2.TPMAlgSHA256)
	if err != nil {
		return nil, err
	}
	digest := sha256.Sum256(append(values, make([]byte, sha256.Size)...))
	err = tpm2.PolicyPCR{Pcrs: selection, PcrDigest: tpm2.TPM2BDigest{Buffer: digest[:]}}.Update(calculator)
	return calculator.Hash().Digest, err
}

func seal(tpm transport.TPM, path, pcrs string) ([]byte, error) {
	secret, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	digest, err := policy(pcrs)
	if err != nil {
		return nil, err
	}
	key, salt, err := parent(tpm)
	if err != nil {
		return nil, err
	}
	session := tpm2.HMAC(tpm2.TPMAlgSHA256, 16, salt, tpm2.AESEncryption(128, tpm2.EncryptIn))
	created, err := tpm2.Create{
		ParentHandle: tpm2.AuthHandle{Handle: key.Handle, Name: key.Name, Auth: session},
		InSensitive: tpm2.TPM2BSensitiveCreate{Sensitive: &tpm2.TPMSSensitiveCreate{
			Data: tpm2.NewTPMUSensitiveCreate(&tpm2.TPM2BSensitiveData{Buffer: secret}),
		}},
		InPublic: tpm2.New2B(tpm2.TPMTPublic{
			Type:    tpm2.TPMAlgKeyedHash,
			NameAlg: tpm2.TPMAlgSHA256,
			// Without NoDA, each power cut counts as a wrong guess.
			ObjectAttributes: tpm2.TPMAObject{FixedTPM: true, FixedParent: true, AdminWithPolicy: true, NoDA: true},
			AuthPolicy:       tpm2.TPM2BDigest{Buffer: digest},
		}),
	}.Execute(tpm)
	if err != nil {
		return nil, fmt.Errorf("sealing: %w", err)
	}
	return json.Marshal(sealed{Public: created.OutPublic.Bytes(), Private: created.OutPrivate.Buffer})
}

func unseal(tpm transport.TPM, text string) ([]byte, error) {
	var object sealed
	if err := json.Unmarshal([]byte(text), &object); err != nil {
		return nil, err
	}
	key, salt, err := parent(tpm)
	if err != nil {
		return nil, err
	}
	loaded, err := tpm2.Load{
		ParentHandle: key,
		InPublic:     tpm2.BytesAs2B[tpm2.TPMTPublic](object.Public),
		InPrivate:    tpm2.TPM2BPrivate{Buffer: object.Private},
	}.Execute(tpm)
	if errors.Is(err, tpm2.TPMRCIntegrity) {
		return nil, errors.New("it was cleared or replaced")
	}
	if err != nil {
		return nil, fmt.Errorf("loading the secret: %w", err)
	}
	prove := func(tpm transport.TPM, session tpm2.TPMISHPolicy, _ tpm2.TPM2BNonce) error {
		_, err := tpm2.PolicyPCR{PolicySession: session, Pcrs: selection}.Execute(tpm)
		return err
	}
	session := tpm2.Policy(tpm2.TPMAlgSHA256, 16, prove, salt, tpm2.AESEncryption(128, tpm2.EncryptOut))
	opened, err := tpm2.Unseal{ItemHandle: tpm2.AuthHandle{Handle: loaded.ObjectHandle, Name: loaded.Name, Auth: session}}.Execute(tpm)
	if errors.Is(err, tpm2.TPMRCPolicyFail) {
		return nil, errors.New("it refuses this boot")
	}
	if err != nil {
		return nil, fmt.Errorf("unsealing: %w", err)
	}
	return opened.OutData.Buffer, nil
}

// latch makes unseal fail until the firmware starts again.
func latch(tpm transport.TPM) error {
	digest := sha256.Sum256([]byte("slipway"))
	_, err := tpm2.PCRExtend{
		PCRHandle: tpm2.AuthHandle{Handle: latchPCR, Auth: tpm2.PasswordAuth(nil)},
		Digests:   tpm2.TPMLDigestValues{Digests: []tpm2.TPMTHA{{HashAlg: tpm2.TPMAlgSHA256, Digest: digest[:]}}},
	}.Execute(tpm)
	return err
}
