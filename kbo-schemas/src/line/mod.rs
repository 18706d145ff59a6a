//! A record as a line of JSON: what `kbo cat` prints, and what the folder of a seed has. Bytes that are no text are in base64, in a field
//! of their own.

mod csv;
mod reader;
mod writer;

pub use csv::{Cells, CsvWriter};
pub use reader::{Line, LineReader, Lines};
pub use writer::LineWriter;
