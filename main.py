"""Run the reference tool's command line: python main.py feature_type=resnet video_paths=video.mp4"""

import sys

try:
    from video_features._utils.signals import exit_on_interrupt
except ModuleNotFoundError as error:
    sys.exit(
        f"video_features is not installed in this environment ({error}). In the folder of main.py, run "
        "`python -m pip install .` with Python 3.14 or newer, or `conda env create -f environment.yml`; "
        "see docs/install.md"
    )

if __name__ == "__main__":
    exit_on_interrupt()  # the imports below take a moment
    from video_features._utils.hints import naming_unsupported_libraries

    with naming_unsupported_libraries():
        from video_features._utils.logs import quiet_pytorch_unless_verbose
        from video_features._utils.process import mark_as_own_process
        from video_features.runner.engines.forkserver import prestart_forkserver

        mark_as_own_process()
        quiet_pytorch_unless_verbose(sys.argv[1:])
        prestart_forkserver(sys.argv[1:])
        from video_features.cli.reference import main

    sys.exit(main())
