#!/usr/bin/bash
# gcc with precompiled kernel headers: parsing them again for each file is half of the build time.
# Kbuild's commands end with `-c -o OBJECT SOURCE`. A file that fails this way is compiled as usual.

shopt -s extglob
source=${*: -1}
[[ $source == /build/src/*.c && ${*: -4:1} == -c ]] || exec gcc "$@"
file=${source#/build/src/}

# Without warnings, gcc need not track the macro that each token came from.
quick=(-w -ftrack-macro-expansion=0)
# A lab spends its time in system calls of the host, and in hashing and decompression. If a file needs -O2, its checks
# fail at compile time.
[[ $file == @(arch|lib/crc|lib/crypto|lib/zstd)/* ]] || quick+=(-O1)

common=(linux/module.h linux/fs.h linux/mm.h linux/slab.h)
network=(linux/module.h linux/netdevice.h net/sock.h net/ip.h net/ipv6.h net/tcp.h)
case $file in
    lib/*/*) headers=() ;;
    fs/@(nfs|lockd)/*) headers=("${network[@]}" linux/nfs_fs.h) ;;
    @(net|drivers/net|kernel/bpf)/*) headers=("${network[@]}") ;;
    @(block|drivers/@(md|nvme|scsi)|fs|mm)/*) headers=("${common[@]}" linux/blkdev.h linux/pagemap.h linux/security.h linux/swap.h) ;;
    @(crypto|drivers|ipc|kernel|lib|security)/*) headers=("${common[@]}" linux/device.h linux/security.h) ;;
    *) headers=() ;;
esac
# A macro above an #include may change what the header means. Prefixes of messages and trace points do not.
awk '/^#[ \t]*(define|undef)/ && !/pr_fmt|KMSG_COMPONENT|CREATE_TRACE_POINTS/ { macro = 1 }
    macro && /^#[ \t]*include/ { exit 1 }' "$source" || headers=()

with_precompiled_headers() {
    # A precompiled header must come first, and needs equal options. So the file's own macros follow it.
    options=() paths=() forced=() own=() macros= previous=
    for word in "${@:1:$#-4}" "${quick[@]}"; do
        case $previous$word in
            -include) ;;
            -include*) forced+=("$word") ;;
            -D*KBUILD_*) macro=${word#-D} macros+="#define ${macro/=/ }"$'\n' ;;
            -Wp,-MMD,*) own+=("$word") ;;
            -W?,*) options+=("$word") ;;
            -W*) ;;
            -I*) paths+=("$word") ;;
            *) options+=("$word") ;;
        esac
        [[ $word == -include || $word == -I ]] && previous=$word || previous=
    done
    key=$(md5sum <<<"${headers[*]} ${options[*]}")
    header=/build/obj/precompiled-${key%% *}.h
    if [[ ! -e $header.gch ]]; then
        # Inline functions of the headers put this name into their messages.
        { echo '#define KBUILD_MODNAME "kernel"'; printf '#include <%s>\n' "${forced[@]}" "${headers[@]}"; echo '#undef KBUILD_MODNAME'; } >"$header.$$"
        mv "$header.$$" "$header"
        gcc "${options[@]}" "${paths[@]}" -x c-header -o "$header.$$" "$header" && mv "$header.$$" "$header.gch"
    fi
    printf %s "$macros" >"/tmp/macros-$$.h"
    gcc -include "$header" -include "/tmp/macros-$$.h" "${options[@]}" "${paths[@]}" "${own[@]}" "${@: -4}"
}

{ ((${#headers[@]})) && with_precompiled_headers "$@" || gcc "$@" "${quick[@]}"; } 2>/dev/null || exec gcc "$@"
