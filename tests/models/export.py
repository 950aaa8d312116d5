"""Trains small models on seeded data, exports them, and stores their expected outputs.

    pip install scikit-learn skl2onnx onnxmltools onnxruntime xgboost-cpu lightgbm pandas
    python export.py FOLDER           the models of the tests, and expected.json
    python export.py FOLDER --bench   larger models, and the rows per second of ONNX Runtime on one thread

In expected.json, `models` has ONNX Runtime's outputs for `inputs`. `pipelines` has the training library's predictions
for `records`, and null where it raises an error.
"""

import json
import sys
import time
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import onnxmltools
import onnxruntime
import pandas as pd
import xgboost
from numpy.typing import NDArray
from onnx import ModelProto, TensorProto, helper, numpy_helper
from onnxmltools.convert.common.data_types import FloatTensorType
from skl2onnx import to_onnx
from sklearn import (
    cluster,
    ensemble,
    linear_model,
    naive_bayes,
    neural_network,
    preprocessing,
    svm,
    tree,
)
from sklearn.compose import make_column_transformer
from sklearn.impute import SimpleImputer
from sklearn.pipeline import make_pipeline

Array = NDArray[Any]

warnings.simplefilter("ignore")
folder, is_bench = Path(sys.argv[1]), "--bench" in sys.argv
folder.mkdir(parents=True, exist_ok=True)
WIDTH, ROWS = (20, 5000) if is_bench else (4, 200)
random = np.random.default_rng(1)
x = random.normal(size=(ROWS, WIDTH)).round(2).astype(np.float32)
value = x[:, 0] * x[:, 1] + np.sin(2 * x[:, 2]) + 0.3 * x.sum(axis=1) + 0.2 * random.normal(size=ROWS)
two, three = (value > 0).astype(int), np.digitize(value, [-0.5, 0.5])
few: dict[str, Any] = {"n_estimators": 4, "max_depth": 3, "random_state": 1}
network: dict[str, Any] = {"hidden_layer_sizes": (6, 5), "random_state": 1}
linear = linear_model.LogisticRegression


def export(model: Any, y: Array | None, data: Any = x, options: dict[str, bool] | None = None) -> ModelProto:
    model.fit(data, y)
    types = [("input", FloatTensorType([None, data.shape[1]]))]
    convert = {"xgboost": onnxmltools.convert_xgboost, "lightgbm": onnxmltools.convert_lightgbm}
    exported: ModelProto
    if library := convert.get(type(model).__module__.split(".")[0]):
        exported = library(model, initial_types=types)
    else:
        exported = to_onnx(model, data[:1], target_opset={"ai.onnx.ml": 3, "": 18}, options=options)
    return exported


def dense() -> ModelProto:
    """A network with the operators that PyTorch exports for Linear layers."""
    shapes = {"w1": (5, WIDTH), "b1": (5,), "w2": (2, 5), "b2": (2,)}
    weights = [
        numpy_helper.from_array(random.normal(size=shape).astype(np.float32), name) for name, shape in shapes.items()
    ]
    nodes = [
        helper.make_node("Gemm", ["x", "w1", "b1"], ["h"], transB=1),
        helper.make_node("LeakyRelu", ["h"], ["a"], alpha=0.1),
        helper.make_node("Gemm", ["a", "w2", "b2"], ["o"], transB=1, alpha=0.5),
        helper.make_node("Sigmoid", ["o"], ["y"]),
    ]
    inputs = [helper.make_tensor_value_info("x", TensorProto.FLOAT, [None, WIDTH])]
    outputs = [helper.make_tensor_value_info("y", TensorProto.FLOAT, [None, 2])]
    graph = helper.make_graph(nodes, "dense", inputs, outputs, weights)
    return helper.make_model(graph, ir_version=9, opset_imports=[helper.make_opsetid("", 17)])


def models() -> Iterator[tuple[str, ModelProto]]:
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
        "min-max": make_pipeline(
            SimpleImputer(), preprocessing.MinMaxScaler(), preprocessing.Normalizer(), linear_model.Ridge()
        ),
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


def scores(session: Any, rows: Array) -> Array:
    """The first output that is not a label."""
    outputs = session.run(None, {session.get_inputs()[0].name: rows})
    arrays: list[Array] = [
        np.array([list(row.values()) for row in of]) if isinstance(of, list) else of for of in outputs
    ]
    return next(of for of in arrays if of.dtype.kind == "f").reshape(len(rows), -1)


def session_of(model: ModelProto) -> Any:
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads, options.log_severity_level = 1, 3
    return onnxruntime.InferenceSession(model.SerializeToString(), options)


def rows_per_second(model: ModelProto, rows: Array) -> float:
    # Without the conversion to Python's dictionaries, which would count against ONNX Runtime.
    for node in [node for node in model.graph.node if node.op_type == "ZipMap"]:
        node.CopyFrom(helper.make_node("Identity", node.input, node.output))
        model.graph.output[1].CopyFrom(helper.make_tensor_value_info(node.output[0], TensorProto.FLOAT, None))
    session = session_of(model)
    feed, times = {session.get_inputs()[0].name: rows}, []
    for _ in range(100):
        start = time.perf_counter()
        session.run(None, feed)
        times.append(time.perf_counter() - start)
    return len(rows) / min(times)


def table() -> Any:
    """Columns of every type. 32-bit floats cannot tell the values of `account` or `time` apart."""
    random = np.random.default_rng(2)
    is_missing = (np.arange(ROWS) % 3 == 1) & (x[:, 0] > -0.5)
    columns = {
        "a": x[:, 0],
        "b": x[:, 1],
        "gap": np.where(is_missing, np.nan, x[:, 2]).astype(np.float32),
        "grade": random.integers(1, 4, ROWS).astype(np.float32),
        "account": 2**40 + three,
        "time": 1.7e9 + x[:, 2].astype(np.float64).round(2),
        "flag": x[:, 3] > 0,
        "city": np.array(["Oslo", "Łódź", "Rome"])[(three + random.integers(0, 2, ROWS)) % 3],
        "device": np.where(is_missing, None, np.array(["phone", "tablet"], dtype=object)[two]),
        "note": np.where(is_missing, "", np.array(["new", "old"])[two]),
    }
    return pd.DataFrame(columns).astype({"city": object, "device": object, "note": object})


@dataclass
class Pipeline:
    name: str
    columns: list[str]
    model: Any
    y: Array | None
    # With a type, the model has a single input. Without, it has one input per column.
    dtype: type | None = None
    options: dict[str, bool] | None = None

    def data(self, rows: Any) -> Any:
        return rows[self.columns] if self.dtype is None else rows[self.columns].to_numpy(self.dtype)

    def predict(self, row: Any) -> list[float] | None:
        method = next(name for name in ["predict_proba", "transform", "predict"] if hasattr(self.model, name))
        try:
            return [float(f"{score:.7g}") for score in getattr(self.model, method)(self.data(row)).ravel()]
        except ValueError:
            return None


def pipelines() -> Iterator[Pipeline]:
    one_hot, ordinal, scaler = preprocessing.OneHotEncoder, preprocessing.OrdinalEncoder, preprocessing.StandardScaler
    ridge, named = linear_model.Ridge, np.array(["fraud", "ok", "review"])

    def by_column(name: str, model: Any, y: Array, *parts: tuple[Any, list[str]]) -> Pipeline:
        columns = [column for _, columns in parts for column in columns]
        return Pipeline(name, columns, make_pipeline(make_column_transformer(*parts), model), y)

    yield by_column("one-hot", linear(), named[two], (scaler(), ["a", "b"]), (one_hot(), ["city"]))
    yield by_column(
        "one-hot-numbers",
        ridge(),
        value,
        (one_hot(drop="first"), ["account"]),
        (one_hot(handle_unknown="ignore"), ["grade"]),
    )
    yield by_column("one-hot-missing", ridge(), value, (one_hot(handle_unknown="ignore"), ["city", "device"]))
    yield Pipeline("one-hot-matrix", ["city", "note"], make_pipeline(one_hot(), ridge()), value, str)
    yield by_column(
        "ordinal",
        ensemble.RandomForestRegressor(**few),
        value,
        (ordinal(), ["grade"]),
        (ordinal(handle_unknown="use_encoded_value", unknown_value=-1), ["city"]),
        ("passthrough", ["a"]),
    )
    yield by_column("ordinal-integers", ridge(), value, (ordinal(), ["account"]))
    yield by_column("booleans", ridge(), value, (scaler(), ["a"]), ("passthrough", ["flag"]))
    yield by_column("target-encoder", ridge(), value, (preprocessing.TargetEncoder(random_state=1), ["city"]))
    yield by_column(
        "imputed",
        linear(),
        two,
        (make_pipeline(scaler(), SimpleImputer()), ["a", "gap"]),
        (make_pipeline(SimpleImputer(missing_values="", strategy="most_frequent"), one_hot()), ["note"]),
    )
    doubles, no_map = ["time", "a", "b"], {"zipmap": False}
    yield Pipeline("double-linear", doubles, make_pipeline(scaler(), ridge()), value, np.float64)
    yield Pipeline("double-logistic", doubles, make_pipeline(scaler(), linear()), named[three], np.float64, no_map)
    yield Pipeline("double-forest", ["a", "grade"], ensemble.RandomForestRegressor(**few), value, np.float64)
    bins = preprocessing.KBinsDiscretizer(3, encode="onehot-dense")
    for name, model, y in [
        ("missing-xgboost", xgboost.XGBClassifier(**few), two),
        ("missing-lightgbm", lightgbm.LGBMRegressor(**few, verbose=-1), value),
        ("missing-histogram", ensemble.HistGradientBoostingRegressor(max_iter=4, max_depth=3), value),
        ("missing-forest", ensemble.RandomForestClassifier(**few), two),
    ]:
        yield Pipeline(name, ["a", "gap"], model, y, np.float32)
    for name, model, y in [
        ("polynomial", make_pipeline(preprocessing.PolynomialFeatures(), ridge()), value),
        ("power", make_pipeline(preprocessing.PowerTransformer(), ridge()), value),
        ("bins", make_pipeline(bins, ridge()), value),
        ("adaboost", ensemble.AdaBoostClassifier(n_estimators=2, random_state=1), three),
        ("naive-bayes", naive_bayes.GaussianNB(), three),
        ("k-means", cluster.KMeans(3, random_state=1), two),
        ("mlp-three-targets", neural_network.MLPRegressor(**network), np.stack([value, two, three], axis=1)),
    ]:
        yield Pipeline(name, ["a", "b"], model, y, np.float32)


def add_missing_branches(exported: ModelProto, forest: Any) -> None:
    """The same code is in docs/language/models.md."""
    node = next(node for node in exported.graph.node if node.op_type.startswith("TreeEnsemble"))
    branches = next(it for it in node.attribute if it.name == "nodes_missing_value_tracks_true")
    branches.ints[:] = [int(left) for it in forest.estimators_ for left in it.tree_.missing_go_to_left]


def lines(entries: dict[str, Any]) -> str:
    return "{\n" + ",\n".join(f"{json.dumps(name)}: {json.dumps(of)}" for name, of in entries.items()) + "\n}"


def export_models() -> str:
    rows = x[: 1024 if is_bench else 12]
    expected: dict[str, dict[str, Any]] = {}
    for name, model in models():
        (folder / f"{name}.onnx").write_bytes(model.SerializeToString())
        outputs = scores(session_of(model), rows)
        expected[name] = {"outputs": [[float(f"{score:.7g}") for score in row] for row in outputs]}
        if is_bench:
            expected[name]["rows_per_second"] = rows_per_second(model, rows)
    inputs = [[float(f"{number:.2f}") for number in row] for row in rows]
    return f'"inputs": {json.dumps(inputs)},\n"models": {lines(expected)}'


def export_pipelines() -> str:
    training = table()
    rows = training[:12].copy()
    rows.loc[8, "b"] = np.nan
    rows.loc[9, "a"] = 0.0
    rows.loc[11, ["grade", "account", "city"]] = [7.0, 5, "Lima"]
    expected = {}
    for pipeline in pipelines():
        exported = export(pipeline.model, pipeline.y, pipeline.data(training), pipeline.options)
        if pipeline.name == "missing-forest":
            add_missing_branches(exported, pipeline.model)
        (folder / f"{pipeline.name}.onnx").write_bytes(exported.SerializeToString())
        expected[pipeline.name] = {
            "inputs": pipeline.columns,
            "classes": [str(label) for label in getattr(pipeline.model, "classes_", [])],
            "outputs": [pipeline.predict(rows[row : row + 1]) for row in range(len(rows))],
        }
    records = json.loads(rows.replace({"note": {"": None}}).to_json(orient="columns", double_precision=2))
    columns = {name: list(column.values()) for name, column in records.items()}
    return f'"records": {lines(columns)},\n"pipelines": {lines(expected)}'


sections = [export_models()] if is_bench else [export_models(), export_pipelines()]
(folder / "expected.json").write_text("{" + ",\n".join(sections) + "}\n")
