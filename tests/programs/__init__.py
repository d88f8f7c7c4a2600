"""Programs that judge or show the product: the simulation, chaos, fuzzing, the demo."""
