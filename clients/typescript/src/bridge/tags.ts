// What precedes each value in a request or a result. clients/bridge/src/wire.rs defines the format.

export const NULL = 0;
export const FALSE = 1;
export const TRUE = 2;
export const LONG = 3;
export const FLOAT = 4;
export const TEXT = 5;
export const BYTES = 6;
export const LIST = 7;
export const MAP = 8;
export const ERROR = 9;
export const INT = 10;
