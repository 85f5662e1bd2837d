from .launch_spec import Exit as Exit
from .launch_spec import Launch as Launch
from .launch_spec import RunDirectory as RunDirectory
from .process import Process as Process
from .process_errors import LauncherDied as LauncherDied
from .process_errors import LaunchRefused as LaunchRefused
from .process_errors import ProcessDied as ProcessDied
from .process_errors import ProcessesSurvived as ProcessesSurvived
