// Marks the commands of console blocks, and long table cells, for site.css.
const PROMPT = "$ ";
const PROSE_CHARACTERS_MIN = 60;

for (const block of document.querySelectorAll("code.language-console")) {
  const lines = block.textContent.trimEnd().split("\n");
  let commands = "";
  block.replaceChildren();
  for (const line of lines) {
    const span = document.createElement("span");
    if (line.startsWith(PROMPT)) {
      span.className = "command";
      span.textContent = line.slice(PROMPT.length);
      commands += `${span.textContent}\n`;
    } else {
      span.textContent = line;
    }
    block.append(span, "\n");
  }

  // mdBook's copy button would include the output, which must not be pasted into a shell.
  block.parentElement.querySelector(".clip-button").addEventListener("click", () => {
    document.addEventListener("copy", (event) => {
      event.clipboardData.setData("text/plain", commands);
      event.preventDefault();
    }, { once: true });
  });
}

for (const cell of document.querySelectorAll("td")) {
  cell.classList.toggle("prose", cell.textContent.length >= PROSE_CHARACTERS_MIN);
}
