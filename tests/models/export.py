"""Trains small models on seeded data, exports them with default options, and stores ONNX Runtime's outputs.

    pip install scikit-learn skl2onnx onnxmltools onnxruntime xgboost-cpu lightgbm
    python export.py FOLDER           the models of the tests, and expected.json
    python export.py FOLDER --bench   larger models, and the rows per second of ONNX Runtime on one thread
"""

import json
import sys
import time
import warnings
from pathlib import Path

import lightgbm
import numpy as np
import onnxmltools
import onnxruntime
import xgboost
from onnx import TensorProto, helper, numpy_helper
from onnxmltools.convert.common.data_types import FloatTensorType
from skl2onnx import to_onnx
from sklearn import ensemble, linear_model, neural_network, preprocessing, svm, tree
from sklearn.impute import SimpleImputer
from sklearn.pipeline import make_pipeline

warnings.simplefilter("ignore")
folder, is_bench = Path(sys.argv[1]), "--bench" in sys.argv
WIDTH, ROWS = (20, 5000) if is_bench else (4, 200)
random = np.random.default_rng(1)
x = random.normal(size=(ROWS, WIDTH)).round(2).astype(np.float32)
value = x[:, 0] * x[:, 1] + np.sin(2 * x[:, 2]) + 0.3 * x.sum(axis=1) + 0.2 * random.normal(size=ROWS)
two, three = (value > 0).astype(int), np.digitize(value, [-0.5, 0.5])
few, linear = {"n_estimators": 4, "max_depth": 3, "random_state": 1}, linear_model.LogisticRegression
network = {"hidden_layer_sizes": (6, 5), "random_state": 1}


def export(model, y):
    model.fit(x, y)
    types = [("input", FloatTensorType([None, WIDTH]))]
    convert = {"xgboost": onnxmltools.convert_xgboost, "lightgbm": onnxmltools.convert_lightgbm}
    if library := convert.get(type(model).__module__.split(".")[0]):
        return library(model, initial_types=types)
    return to_onnx(model, x[:1], target_opset={"ai.onnx.ml": 3, "": 18})


def dense():
    """A network with the operators that PyTorch exports for Linear layers."""
    shapes = {"w1": (5, WIDTH), "b1": (5,), "w2": (2, 5), "b2": (2,)}
    weights = [numpy_helper.from_array(random.normal(size=shape).astype(np.float32), name) for name, shape in shapes.items()]
    nodes = [
        helper.make_node("Gemm", ["x", "w1", "b1"], ["h"], transB=1),
        helper.make_node("LeakyRelu", ["h"], ["a"], alpha=0.1),
        helper.make_node("Gemm", ["a", "w2", "b2"], ["o"], transB=1, alpha=0.5),
        helper.make_node("Sigmoid", ["o"], ["y"]),
    ]
    ends = [[helper.make_tensor_value_info(name, TensorProto.FLOAT, [None, width])] for name, width in [("x", WIDTH), ("y", 2)]]
    return helper.make_model(helper.make_graph(nodes, "dense", *ends, weights), ir_version=9, opset_imports=[helper.make_opsetid("", 17)])


def models():
    if is_bench:
        yield "forest", export(ensemble.RandomForestClassifier(100, max_depth=10, random_state=1), two)
        yield "boosted", export(xgboost.XGBClassifier(n_estimators=200, max_depth=6), two)
        yield "linear", export(linear(), two)
        return
    for task, y in [("binary", two), ("multiclass", three)]:
        for name, model in {
            "logistic": linear(),
            "scaled": make_pipeline(preprocessing.StandardScaler(), linear()),
            "linear-svc": svm.LinearSVC(),
            "sgd": linear_model.SGDClassifier(loss="log_loss", random_state=1),
            "tree": tree.DecisionTreeClassifier(max_depth=4, random_state=1),
            "forest": ensemble.RandomForestClassifier(**few),
            "boosted": ensemble.GradientBoostingClassifier(**few),
            "mlp": neural_network.MLPClassifier(**network),
            "xgboost": xgboost.XGBClassifier(**few),
            "lightgbm": lightgbm.LGBMClassifier(**few, verbose=-1),
        }.items():
            yield f"{name}-{task}", export(model, y)
    yield "forest-named-classes", export(ensemble.ExtraTreesClassifier(**few), np.array(["fine", "fraud"])[two])
    yield "linear-two-targets", export(linear_model.LinearRegression(), np.stack([value, two], axis=1))
    for name, model in {
        "linear": linear_model.LinearRegression(),
        "min-max": make_pipeline(SimpleImputer(), preprocessing.MinMaxScaler(), preprocessing.Normalizer(), linear_model.Ridge()),
        "forest": ensemble.RandomForestRegressor(**few),
        "boosted": ensemble.GradientBoostingRegressor(**few),
        "mlp": neural_network.MLPRegressor(activation="tanh", **network),
        "xgboost": xgboost.XGBRegressor(**few),
        "lightgbm": lightgbm.LGBMRegressor(**few, verbose=-1),
        "lightgbm-poisson": lightgbm.LGBMRegressor(**few, objective="poisson", verbose=-1),
    }.items():
        yield f"{name}-regression", export(model, np.abs(value))
    yield "isolation-forest", export(ensemble.IsolationForest(n_estimators=2, max_samples=16, random_state=1), None)
    yield "dense", dense()


def scores(session, rows):
    """The first output that is not a label."""
    outputs = session.run(None, {session.get_inputs()[0].name: rows})
    outputs = [np.array([list(row.values()) for row in of]) if isinstance(of, list) else of for of in outputs]
    return next(of for of in outputs if of.dtype.kind == "f").reshape(len(rows), -1)


options = onnxruntime.SessionOptions()
options.intra_op_num_threads, options.log_severity_level = 1, 3
rows, expected = x[:1024 if is_bench else 12], {}
for name, model in models():
    (folder / f"{name}.onnx").write_bytes(model.SerializeToString())
    session = onnxruntime.InferenceSession(model.SerializeToString(), options)
    expected[name] = {"outputs": [[float(f"{score:.7g}") for score in row] for row in scores(session, rows)]}
    if is_bench:
        # Without the conversion to Python's dictionaries, which would count against ONNX Runtime.
        zipped = [node for node in model.graph.node if node.op_type == "ZipMap"]
        for node in zipped:
            node.CopyFrom(helper.make_node("Identity", node.input, node.output))
            model.graph.output[1].CopyFrom(helper.make_tensor_value_info(node.output[0], TensorProto.FLOAT, None))
        session = onnxruntime.InferenceSession(model.SerializeToString(), options)
        feed, times = {session.get_inputs()[0].name: rows}, []
        for _ in range(100):
            start = time.perf_counter()
            session.run(None, feed)
            times.append(time.perf_counter() - start)
        expected[name]["rows_per_second"] = len(rows) / min(times)
inputs = [[float(f"{number:.2f}") for number in row] for row in rows]
lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(of)}" for name, of in expected.items())
(folder / "expected.json").write_text(f'{{"inputs": {json.dumps(inputs)},\n"models": {{\n{lines}\n}}}}\n')
