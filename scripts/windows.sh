#!/usr/bin/env bash
# Creates a Windows environment that runs under Wine: `scripts/windows.sh FOLDER EXTRAS`, in the project's root.
# FOLDER/python then starts Windows' python.exe, which imports the package from src/.
#
# Wine has Windows' paths, code pages, file sharing rules and process creation. It does not have all of NTFS's naming
# rules, and accepts any TLS certificate. Compare a failure with Microsoft's documentation before you fix it.
set -euo pipefail
folder=$(realpath --canonicalize-missing "$1")
extras=$2

scripts/debian.sh wine wine64 gcc-mingw-w64-x86-64-win32
rm -rf "$folder"
mkdir -p "$folder"

micromamba create --yes --quiet --no-pyc --channel conda-forge --platform win-64 --prefix "$folder/conda" python=3.14
site=$folder/conda/Lib/site-packages
uv pip install --quiet --target "$site" --python-platform windows --python-version 3.14 \
    --constraint constraints.txt ".[$extras]"
rm -r "$site/video_features"
printf '%s\n' "Z:$PWD/src" "import wine_fixes" >"$site/video_features.pth"
cp scripts/wine_fixes.py "$site"

cat >"$folder/python" <<'LAUNCHER'
#!/usr/bin/env bash
set -o pipefail
here=$(dirname "$(realpath "$0")")
export WINEPREFIX=$here/wine WINEDEBUG=-all LANG=C.UTF-8
export WINEPATH="Z:$here/conda;Z:$here/conda/Library/bin"
# Use Microsoft's C runtime, which NumPy needs, and do not offer to download Mono and Gecko.
export WINEDLLOVERRIDES='ucrtbase,vcruntime140,vcruntime140_1,msvcp140,vcomp140,concrt140=n,b;mscoree,mshtml='
export KMP_AFFINITY=disabled  # Wine does not report the NUMA layout to Intel's OpenMP
# Linux puts the heap at a random address. If it covers 0x7ffe0000, which Wine needs, a process fails to start with
# WinError 1359. The Makefile's huge pages make that far more likely, and a fixed layout rules it out.
unset GLIBC_TUNABLES
fixed_layout=(setarch --addr-no-randomize)
"${fixed_layout[@]}" true 2>/dev/null || fixed_layout=()  # containers may not allow it
# Python under Wine accepts pipes as standard streams, but no files.
"${fixed_layout[@]}" wine "$here/conda/python.exe" "$@" </dev/null 2>&1 | cat
LAUNCHER
chmod +x "$folder/python"
# The first call creates the Wine prefix. That occasionally fails, and leaves a prefix without system libraries.
if ! "$folder/python" -c '' >/dev/null; then
    rm -rf "$folder/wine"
    "$folder/python" -c ''
fi
GLIBC_TUNABLES='' WINEPREFIX=$folder/wine WINEDEBUG=-all wine winecfg -v win10
# The share \\localhost\C$, which Windows has by default.
mkdir -p "$folder/wine/dosdevices/unc/localhost"
ln -s ../../../drive_c "$folder/wine/dosdevices/unc/localhost/C\$"

# Rust's standard library (safetensors, tokenizers) takes random bytes from a DLL that Wine 8 lacks.
x86_64-w64-mingw32-gcc -shared -x c - -ladvapi32 -o "$folder/wine/drive_c/windows/system32/bcryptprimitives.dll" <<'C'
#include <windows.h>
#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE buffer, SIZE_T length) {
    return RtlGenRandom(buffer, (ULONG)length);
}
C
"$folder/python" -c 'import platform, safetensors, torch; print(platform.platform(), "with PyTorch", torch.__version__)'
