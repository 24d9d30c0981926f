"""What scripts/beside-kafka is made of."""
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/lib"))
