"""The released versions, and the commits that hold their code.

The rolling upgrade starts from each of them, and the speed gate compares with the last.
"""

RELEASES = {
    "0.1.0": "3e7a81566a773dade2f37840ad20836ac3622e36",
    "0.2.0": "fcd67fe19038a0db8b42d182fa17a0ae43c2f510",
    "0.3.0": "b6bc832495e01954bb74c94757d6709d82fdb737",
    "0.4.0": "58259c1017cbb3818bdf808a408592708d41f14d",
    "0.5.0": "8a0068bae01fd57599f1586fd547256df7e48bdc",
    "0.6.0": "c3d411978ec155332dbb25d3e5962315bd39cbe3",
}
LAST_RELEASE = list(RELEASES)[-1]
# The newest schema of the catalog that each release understands.
SCHEMAS = {"0.1.0": 5, "0.2.0": 7, "0.3.0": 11, "0.4.0": 12, "0.5.0": 13, "0.6.0": 14}
