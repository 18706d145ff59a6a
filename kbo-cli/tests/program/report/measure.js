// Measures the page of the report as the browser has laid it out, with everything unfolded.
(() => {
  document.querySelectorAll("details").forEach((details) => (details.open = true));
  const channels = (colour) => colour.match(/[\d.]+/g).map(Number);
  // Relative luminance and contrast as WCAG 2 defines them.
  const luminance = (colour) => {
    const linear = (value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4);
    const [red, green, blue] = channels(colour).map((value) => linear(value / 255));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const behind = (element) => {
    const colour = getComputedStyle(element).backgroundColor;
    return channels(colour)[3] === 0 ? behind(element.parentElement) : colour;
  };
  const contrast = (element) => {
    const style = getComputedStyle(element);
    const pair = [element instanceof SVGElement ? style.fill : style.color, behind(element)].map(luminance);
    return (Math.max(...pair) + 0.05) / (Math.min(...pair) + 0.05);
  };
  const drawn = [...document.querySelectorAll("body *")].filter((element) => element.getBoundingClientRect().width > 0);
  const hasText = (element) => [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
  const texts = drawn.filter(hasText);
  const boxes = drawn.map((element) => element.getBoundingClientRect());
  return {
    brightness: luminance(behind(document.body)),
    contrast: Math.min(...[...texts, ...document.querySelectorAll("circle, rect")].map(contrast)),
    smallest: Math.min(...texts.map((element) => parseFloat(getComputedStyle(element).fontSize))),
    left: Math.min(...boxes.map((box) => box.left)),
    right: Math.max(document.documentElement.scrollWidth, ...boxes.map((box) => box.right)),
    dots: [...document.querySelectorAll(".plot")].map((plot) => plot.querySelectorAll("circle").length),
    foreign: document.querySelectorAll("script, img, iframe, link, a, [onerror]").length,
    text: document.body.innerText,
  };
})();
